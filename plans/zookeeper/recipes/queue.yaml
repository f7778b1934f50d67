title: A queue of sequential znodes neither loses nor duplicates items under faults
description: >
  Producers create sequential znodes, and several consumers take the lowest by deleting it. Servers
  are partitioned, killed and paused. Each item goes to at most one consumer, and items are deleted
  in sequence order. The queue is drained at the end to detect lost items.
system: zookeeper
workload: {name: zookeeper-queue, keys: 2, session: 2s}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, one-way, leader]}, at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: {one_of: [leader, one]}, at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: {one_of: [one, leader]}, at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 90
