title: An element added to a set on CRAQ appears in every later read
description: >
  Clients add elements to sets and read whole sets through every replica (Jepsen's set-full
  workload), while nodes are killed and partitioned. No element is lost, and no read is stale.
system: {name: craq, timeout: 2s}
workload: set-full
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 2500ms}
  - {fault: partition, targets: {one_of: [one, one-way, majority, head]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
