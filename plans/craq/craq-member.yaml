title: CRAQ's chains shrink and grow under load
description: >
  Nodes are removed from their chains and added again, while other nodes are killed and managers are
  partitioned. A node leaves only after its lease expires, and joins at the tail after it has copied
  the log. No chain ever becomes empty.
system: {name: craq, chains: 2, timeout: 500ms}    # give up early on an impossible change
nodes: 6
workload: {name: cas-register, keys: 6}
nemesis:
  - {fault: membership, targets: {one_of: [one, head, tail, minority]}, interval: 1500ms}
  - {fault: kill, targets: {one_of: [head, tail, middle, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [manager, one]}, interval: 4s}
time_limit: 26s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
