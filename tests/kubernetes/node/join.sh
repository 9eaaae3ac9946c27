#!/bin/sh
# Runs in the virtual machine, and makes it a node of the cluster.
set -eu

# On one CPU, the kubelet and containerd would otherwise starve the pods.
systemctl set-property system.slice CPUWeight=20
systemctl start containerd
ctr --namespace k8s.io images import /archives/pause.tar
ctr --namespace k8s.io images import /archives/new.tar
systemd-run --quiet --unit kubelet --setenv GOGC=400 kubelet --kubeconfig /node/kubeconfig --config /node/kubelet.yaml \
    --node-ip 10.0.0.2 --housekeeping-interval 60s
systemd-run --quiet --unit kube-proxy kube-proxy --kubeconfig /node/kubeconfig
# Hard links keep the logs of deleted pods.
systemd-run --quiet --unit keep-logs sh -c 'while sleep 5; do cp -rlfT /var/log/pods /var/log/all-pods; done'
