title: What was added to a set on CRAQ is in every read from then on
description: >
  Elements are added to sets, and all of each set is read through every replica (Jepsen's set-full),
  while nodes are killed and cut off: no element is lost, and no read misses one that was there.
system: {name: craq, timeout: 2s}
workload: set-full
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 2500ms}
  - {fault: partition, targets: [one, one-way, majority, head], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
