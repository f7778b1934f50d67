title: All CRAQ clients see writes in the same order
description: >
  Keys are written individually and read in groups (Jepsen's long-fork workload), while nodes are
  killed and partitioned. Of any two reads of a group, one sees every write that the other sees.
system: {name: craq, timeout: 2s}
nodes: 3
workload: {name: long-fork, group: 3}
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 2500ms}
  - {fault: partition, targets: {one_of: [one, one-way, majority, head]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
