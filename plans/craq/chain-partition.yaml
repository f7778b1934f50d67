title: Chain replication serves no stale reads from an isolated tail
description: >
  Chain replication cannot tolerate a partition without its manager. The manager starts a new epoch
  without the isolated node, which stops responding to its clients when its lease expires.
system: {name: craq, apportioned: false}
workload: {name: register, keys: 3, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [tail, tail, one, one-way]}, interval: 3s}
time_limit: 20s
concurrency: 10
rate: 100
