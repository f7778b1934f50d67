title: Raft's transactions over registers read and write at one moment
description: >
  Transactions of reads and writes over several keys (Jepsen's rw-register), while leaders are
  killed, paused and cut off: strict serializable.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: {name: rw-register, keys: 6}
nemesis:
  - {fault: kill, targets: [leader, minority], interval: 2s}
  - {fault: pause, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [leader, majorities-ring, one-way], interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
