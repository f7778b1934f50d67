title: Without a configuration manager a partition splits the brain
description: >
  A primary and its backup, and nobody to say which is which. Cut off from one another each takes
  itself for the only one left and serves alone: writes are lost and reads are old.
system: toy
nodes: 2
workload: {name: register, keys: 3, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: [n1], at: 4s, duration: 10s}
time_limit: 20s
concurrency: 6
rate: 60
expect: {linearizable: invalid}
