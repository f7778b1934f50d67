title: A sync before each read makes ZooKeeper's reads linearizable
description: >
  Every read follows a sync, which costs a round trip through the leader. Partitions of every shape
  start and heal. An isolated replica cannot serve reads at all.
system: zookeeper
workload: {name: register, keys: 5, read_mode: sync}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, majorities-ring, one-way, leader]}, interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
