title: CRAQ's chains shrink and grow under load
description: >
  Nodes are taken out of their chain and in again, while others are killed and the managers cut off. A
  node leaves only when its lease is over, comes in at the tail when it has copied the log, and no
  chain is ever left without a node.
system: {name: craq, chains: 2, timeout: 500ms}    # a change that nobody can make is soon given up
nodes: 6
workload: {name: cas-register, keys: 6}
nemesis:
  - {fault: membership, targets: [one, head, tail, minority], interval: 1500ms}
  - {fault: kill, targets: [head, tail, middle, one], interval: 3s}
  - {fault: partition, targets: [manager, one], interval: 4s}
time_limit: 26s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
