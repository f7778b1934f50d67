title: Bounded reads hold their bound while keys move and everything breaks
description: >
  Two chains and a spare. Replicas answer from their own store while they are behind by no more than
  half a second, and none goes back; meanwhile ranges of keys move from chain to chain, and replicas,
  managers and servers of the ensemble are cut off, killed and paused.
system: {name: craq, chains: 2, spares: 1, join: middle}
nodes: 7
workload: {name: kv, keys: 6, round_robin_reads: true, read_mode: bounded, bound: 500ms}
nemesis:
  - {fault: move-shards, slots: 16, interval: 500ms}
  - {fault: partition, targets: [one, one-way, manager, majorities-ring, leader], interval: 3s}
  - {fault: kill, targets: [head, tail, middle, manager, leader, one], interval: 2500ms}
  - {fault: pause, targets: [one, manager, tail, head], interval: 2s}
  - {fault: packet, targets: [all, head, tail, manager], delay: 20ms, jitter: 20ms, loss: 0.05, duplicate: 0.1, reorder: 0.1, interval: 4s}
time_limit: 20s
concurrency: 12
rate: 150
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
