title: A queue on CRAQ delivers no value twice
description: >
  Clients enqueue and dequeue values (Jepsen's unordered-queue workload), while nodes are killed and
  partitioned and messages are duplicated. Each value is dequeued at most once, and only after its
  enqueue was invoked.
system: {name: craq, timeout: 2s}
workload: unordered-queue
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, one-way, head]}, interval: 4s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, duplicate: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
