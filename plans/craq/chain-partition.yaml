title: A chain whose tail is cut off does not answer from it
description: >
  Plain chain replication, which resists no partition by itself: the manager starts an epoch without
  the node that is cut off, and the clients that still ask that node are answered nothing once its
  lease is over.
system: {name: craq, apportioned: false}
workload: {name: register, keys: 3, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: [tail, [tail], one, one-way], interval: 3s}
time_limit: 20s
concurrency: 10
rate: 100
