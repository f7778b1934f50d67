title: Logs on Raft keep every message, at one offset
description: >
  Clients send messages to logs and poll those that are assigned to them, also both in one
  transaction (Jepsen's kafka), while leaders are killed, paused and cut off: no message is lost,
  skipped, doubled or at two offsets.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: kafka
nemesis:
  - {fault: kill, targets: [leader, minority], interval: 2s}
  - {fault: pause, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [leader, majorities-ring, one-way], interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
