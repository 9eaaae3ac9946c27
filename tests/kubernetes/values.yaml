# The values of every release in the test. All pods share one node with one CPU.
onePodPerNode: false
resources:
  requests: {cpu: 150m, memory: 256Mi}
  limits: {memory: 512Mi}
# The clients' clock does not slow down with the node's, so their sessions last 2 min instead of 40 s.
config: [maxSessionTimeout=120000]
tls: {secretName: zkfast-tls}
# The test starts its backup itself, and a scheduled one would use the same file.
backup: {schedule: "0 0 29 2 *"}
