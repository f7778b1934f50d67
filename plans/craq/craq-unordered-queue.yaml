title: Nothing comes out of a queue on CRAQ twice
description: >
  Clients put values into queues and take them out (Jepsen's unordered-queue), while nodes are killed
  and cut off and messages are doubled: each value comes out once at most, and only after somebody
  began to put it in.
system: {name: craq, timeout: 2s}
workload: unordered-queue
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 3s}
  - {fault: partition, targets: [one, one-way, head], interval: 4s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, duplicate: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
