title: Raft's majority goes on under partitions
description: >
  A register on the replicated log, with reads that ask a quorum. Every shape of partition, and a
  leader that is cut off: the side with a majority goes on, the other answers nothing.
system: raft
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: partition, targets: [one, majority, majorities-ring, minority-third, bridge, one-way, leader], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
