title: CRAQ stays linearizable under partitions
description: >
  Nodes are partitioned from each other and from the manager, in one or both directions. A node
  stops serving when its lease expires, and the manager starts a new epoch with the others.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, majorities-ring, one-way, head, tail]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
