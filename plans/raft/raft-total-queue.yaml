title: A queue on Raft delivers every enqueued value
description: >
  Clients enqueue and dequeue values, and drain the queues at the end (Jepsen's total-queue
  workload). Leaders are killed, paused and partitioned. No value is lost, and every dequeued value
  was enqueued.
system: {name: raft, timeout: 2s, snapshot_every: 500}
nodes: 5
workload: total-queue
nemesis:
  - {fault: kill, targets: {one_of: [leader, minority]}, interval: 2s}
  - {fault: pause, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [leader, majorities-ring, one-way]}, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 60
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
