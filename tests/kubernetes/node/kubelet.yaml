# The kubelet of the virtual machine.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  x509: {clientCAFile: /node/cluster.crt}
clusterDNS: [10.0.0.1]
clusterDomain: cluster.local
# Emulation multiplies the CPU time of all work, so the pods' CPU limits are not enforced. Their memory limits are.
cpuCFSQuota: false
runtimeRequestTimeout: 10m
