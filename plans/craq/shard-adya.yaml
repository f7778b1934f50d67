title: Sharded CRAQ prevents write skew
description: >
  Two clients each insert a row only if neither of two tables, stored in two chains, has a row with
  that key (Adya's G2). Nodes are killed and partitioned. The two inserts never both succeed.
system: {name: craq, chains: 2, timeout: 2s}
nodes: 6
workload: adya
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, one-way, head]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 150
thresholds: {min_ok_ops_during_faults: 0}
