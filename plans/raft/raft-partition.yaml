title: Raft's majority stays available under partitions
description: >
  Clients use replicated registers with quorum reads, under partitions of every shape, including an
  isolated leader. The majority side continues, and the minority side serves nothing.
system: raft
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, majorities-ring, minority-third, bridge, one-way, leader]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
