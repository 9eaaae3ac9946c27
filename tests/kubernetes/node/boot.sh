#!/bin/sh
# Runs in the virtual machine as /etc/rc.local, and sets up its network.
set -eu

modprobe --all virtio_pci virtio_net overlay br_netfilter
sysctl --quiet net.ipv4.ip_forward=1
ip address add 10.0.0.2/24 dev eth0
ip link set eth0 up
ip route add default via 10.0.0.1
