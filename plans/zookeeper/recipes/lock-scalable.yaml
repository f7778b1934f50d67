title: A scalable lock, guarded by its token, under every fault
description: >
  Clients queue up as ephemeral sequential znodes, and each watches only the one before its own.
  Servers are cut off, killed and paused. Nobody holds the lock twice, no write is accepted after
  one of a later holder, each release wakes one client, and a lock that is free goes to somebody.
system: zookeeper
workload: {name: lock, kind: scalable, keys: 2}
nemesis:
  - {fault: partition, targets: [leader, one, majority, one-way], at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: [one, leader], at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: [leader, one], at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 10
rate: 90
