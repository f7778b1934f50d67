title: Nobody sees a later write on Raft and misses an earlier one
description: >
  Values are written to two lists of a key, and read from both at once (Jepsen's causal-reverse),
  while leaders are killed, paused and cut off: who sees a value sees all that were written before.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: causal-reverse
nemesis:
  - {fault: kill, targets: [leader, minority], interval: 2s}
  - {fault: pause, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [leader, majorities-ring, one-way], interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
