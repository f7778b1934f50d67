title: A simple lock, guarded by its token, under every fault
description: >
  The lock is one ephemeral znode; who finds it taken watches it, and all try again when it goes.
  Servers are cut off, killed and paused. What the lock protects compares tokens, so that no write
  is accepted after one of a later holder.
system: zookeeper
workload: {name: lock, kind: simple, keys: 2}
nemesis:
  - {fault: partition, targets: [leader, one, majority, one-way], at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: [one, leader], at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: [leader, one], at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 10
rate: 90
