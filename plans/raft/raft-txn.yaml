title: Raft's list-append transactions are strict serializable
description: >
  Transactions read and append to several keys, each as one log entry, while leaders are killed,
  paused and partitioned.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: {name: append, keys: 6}
nemesis:
  - {fault: kill, targets: {one_of: [leader, minority]}, interval: 2s}
  - {fault: pause, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [leader, majorities-ring, one-way]}, interval: 3s}
  - {fault: packet, targets: all, delay: 10ms, jitter: 10ms, loss: 0.1, duplicate: 0.2, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
