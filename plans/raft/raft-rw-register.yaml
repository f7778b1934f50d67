title: Raft's register transactions are strict serializable
description: >
  Transactions read and write several keys (Jepsen's rw-register workload), while leaders are
  killed, paused and partitioned.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: {name: rw-register, keys: 6}
nemesis:
  - {fault: kill, targets: {one_of: [leader, minority]}, interval: 2s}
  - {fault: pause, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [leader, majorities-ring, one-way]}, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
