title: Of two inserts that exclude one another CRAQ carries out one
description: >
  Two clients each insert a row if neither of two tables, in two chains, has one of the same key
  (Adya's G2), while nodes are killed and cut off: never do both succeed.
system: {name: craq, chains: 2, timeout: 2s}
nodes: 6
workload: adya
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 3s}
  - {fault: partition, targets: [one, one-way, head], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 150
thresholds: {min_ok_ops_during_faults: 0}
