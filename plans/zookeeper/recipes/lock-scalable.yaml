title: A scalable lock with fencing is safe under faults
description: >
  Clients queue as ephemeral sequential znodes, and each watches only its predecessor. Servers are
  partitioned, killed and paused. The lock has one holder at a time, no write is accepted after one
  from a later holder, each release wakes one client, and a free lock is granted to a waiter.
system: zookeeper
workload: {name: zookeeper-lock, kind: scalable, keys: 2}
nemesis:
  - {fault: partition, targets: {one_of: [leader, one, majority, one-way]}, at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: {one_of: [one, leader]}, at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: {one_of: [leader, one]}, at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 10
rate: 90
