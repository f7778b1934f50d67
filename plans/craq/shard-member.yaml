title: CRAQ's chains change membership while shards move
description: >
  There are three chains and two spares. Nodes are removed and added, key ranges move, and
  transactions span several chains. Meanwhile the participants are killed, paused and partitioned.
system: {name: craq, chains: 3, spares: 2, timeout: 700ms}
nodes: 9
workload: {name: append, keys: 15}
nemesis:
  - {fault: move-shards, shards: 3, slots: 10, interval: 500ms}
  - {fault: membership, targets: {one_of: [one, head, tail]}, min_members: 4, interval: 2s}
  - {fault: kill, targets: {one_of: [head, tail, middle, one]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [head, one, manager]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, manager, head]}, interval: 3s}
time_limit: 22s
concurrency: 12
rate: 100
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
