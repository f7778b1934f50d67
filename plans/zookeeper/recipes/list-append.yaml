title: List transactions built on multi are strict serializable under faults
description: >
  A transaction reads some lists, and then sends one multi that writes its appends and checks the
  version of every list that it read. Servers are partitioned, killed and paused. The reads reveal
  the order of the appends, and the dependency graph of the transactions has no cycle.
system: zookeeper
workload: {name: zookeeper-list-append, keys: 8, session: 2s}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, one-way, leader]}, at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: {one_of: [leader, one]}, at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: {one_of: [one, leader]}, at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 60
