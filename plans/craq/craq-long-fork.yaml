title: All clients of CRAQ see its writes in one order
description: >
  Keys are written one by one, and read in groups (Jepsen's long fork), while nodes are killed and
  cut off: of two reads one has all that the other has.
system: {name: craq, timeout: 2s}
nodes: 3
workload: {name: long-fork, group: 3}
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 2500ms}
  - {fault: partition, targets: [one, one-way, majority, head], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
