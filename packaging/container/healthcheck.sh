#!/bin/bash
# The probe of Bitnami's chart: passes if the client port replies. It also serves as the liveness probe, so it requires no quorum.
exec 3<> "/dev/tcp/localhost/${ZOO_PORT_NUMBER:-2181}" && echo ruok >&3 && read -r -n 1 -t "${ZOO_HC_TIMEOUT:-5}" -u 3
