title: A queue of sequential znodes loses nothing and gives nothing twice, under every fault
description: >
  Producers create sequential znodes, several consumers take the lowest by deleting it. Servers
  are cut off, killed and paused. Every item goes to one consumer at most, items are deleted in
  the order of their numbers, and at the end the queue is drained, so that what was lost would be
  missed.
system: zookeeper
workload: {name: queue, keys: 2, session: 2s}
nemesis:
  - {fault: partition, targets: [one, majority, one-way, leader], at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: [leader, one], at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: [one, leader], at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 90
