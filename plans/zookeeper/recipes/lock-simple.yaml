title: A simple lock with fencing is safe under faults
description: >
  The lock is one ephemeral znode. Waiters watch it, and all retry when it is deleted. Servers are
  partitioned, killed and paused. The protected znode compares tokens, so no write is accepted after
  one from a later holder.
system: zookeeper
workload: {name: zookeeper-lock, kind: simple, keys: 2}
nemesis:
  - {fault: partition, targets: {one_of: [leader, one, majority, one-way]}, at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: {one_of: [one, leader]}, at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: {one_of: [leader, one]}, at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 10
rate: 90
