title: One slow replica stalls plain chain replication
description: >
  The same as craq-slow-replica with reads at the tail only, as in the original chain replication:
  the slow replica in the middle delays every write, and no read asked of the tail.
system: {name: craq, apportioned: false}
workload: {name: register, keys: 20}
nemesis:
  - {fault: packet, targets: middle, delay: 50ms, jitter: 10ms, at: 5s, duration: 10s}
time_limit: 20s
concurrency: 9
rate: 100
