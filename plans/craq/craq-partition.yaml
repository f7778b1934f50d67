title: CRAQ stays linearizable under partitions
description: >
  Nodes are cut off from one another and from the manager, one way and both ways. A node whose
  lease runs out answers nothing; the manager goes on with the others under a new epoch.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: partition, targets: [one, majority, majorities-ring, one-way, head, tail], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
