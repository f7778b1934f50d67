title: CRAQ's bounded reads respect their bound during shard moves and faults
description: >
  There are two chains and a spare. Replicas serve reads locally while they are at most 500 ms
  behind, and never go back in time. Meanwhile key ranges move between chains, and replicas,
  managers and ensemble servers are partitioned, killed and paused.
system: {name: craq, chains: 2, spares: 1, join: middle}
nodes: 7
workload: {name: kv, keys: 6, round_robin_reads: true, read_mode: bounded, bound: 500ms}
nemesis:
  - {fault: move-shards, slots: 16, interval: 500ms}
  - {fault: partition, targets: {one_of: [one, one-way, manager, majorities-ring, leader]}, interval: 3s}
  - {fault: kill, targets: {one_of: [head, tail, middle, manager, leader, one]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [one, manager, tail, head]}, interval: 2s}
  - {fault: packet, targets: {one_of: [all, head, tail, manager]}, delay: 20ms, jitter: 20ms, loss: 0.05, duplicate: 0.1, reorder: 0.1, interval: 4s}
time_limit: 20s
concurrency: 12
rate: 150
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
