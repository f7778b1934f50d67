title: sync before each read makes ZooKeeper's reads fresh
description: >
  The same service, but every read is a sync and then a read: a round through the leader buys
  linearizable reads. Partitions of every shape come and go; a replica that is cut off cannot
  answer at all.
system: zookeeper
workload: {name: register, keys: 5, read_mode: sync}
nemesis:
  - {fault: partition, targets: [one, majority, majorities-ring, one-way, leader], interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
