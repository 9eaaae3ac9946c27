# shellcheck shell=sh
# A Secret of the type kubernetes.io/tls has the key and the certificate in two files, and the server reads them from one.
if [ ! -e "/tls/$KEY_STORE" ] && [ -e /tls/tls.key ]; then
    combine() (
        umask 077
        awk 1 /tls/tls.key /tls/tls.crt > /conf/new.pem && { cmp -s /conf/new.pem /conf/tls.pem || mv /conf/new.pem /conf/tls.pem; }
    )
    combine
    # The kubelet updates the files after a renewal. The server rejects a key that does not match, and keeps the previous pair.
    while sleep 5; do combine; done &
    edits="s|=/tls/$KEY_STORE |=/conf/tls.pem |g"
    for default in trusted.pem ca.pem; do [ -e /tls/$default ] || edits="$edits; s|=/tls/$default|=/tls/ca.crt|"; done
    # Public issuers provide no ca.crt. The server then starts only if it requires no client certificates.
    [ -s /tls/ca.crt ] || edits="$edits; s|ssl.trustStore.location=/tls/ca.crt||"
    ZOO_CFG_EXTRA=$(printf '%s\n' "$ZOO_CFG_EXTRA" | sed "$edits")
fi
