title: Transactions over lists by one multi each are strict serializable, under every fault
description: >
  A transaction reads some lists, and then asks for one multi that writes what it appended to and
  checks the version of all that it read. Servers are cut off, killed and paused. Whatever was
  read tells in which order the appends came, and the graph of all transactions has no cycle.
system: zookeeper
workload: {name: list-append, keys: 8, session: 2s}
nemesis:
  - {fault: partition, targets: [one, majority, one-way, leader], at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: [leader, one], at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: [one, leader], at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 60
