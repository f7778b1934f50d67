title: CRAQ clients read their own writes at any replica
description: >
  One client at a time alternately writes and reads a register (Jepsen's causal workload), while
  nodes are killed and partitioned. Each read returns the latest write.
system: {name: craq, timeout: 2s}
workload: causal
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 2500ms}
  - {fault: partition, targets: {one_of: [one, one-way, majority, head]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
