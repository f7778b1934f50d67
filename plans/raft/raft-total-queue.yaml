title: All that is put into a queue on Raft comes out
description: >
  Clients put values into queues and take them out, and at the end take all that is left (Jepsen's
  total-queue), while leaders are killed, paused and cut off: nothing is lost, and nothing comes out
  that nobody had put in.
system: {name: raft, timeout: 2s, snapshot_every: 500}
nodes: 5
workload: total-queue
nemesis:
  - {fault: kill, targets: [leader, minority], interval: 2s}
  - {fault: pause, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [leader, majorities-ring, one-way], interval: 3s}
time_limit: 24s
concurrency: 10
rate: 60
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
