title: CRAQ's cross-chain transactions stay correct under overlapping faults
description: >
  There are two chains and a spare. Partitions, kills, pauses and lossy links overlap. They affect
  replicas, managers and ensemble servers.
system: {name: craq, chains: 2, spares: 1, timeout: 3s}
nodes: 7
workload: {name: append, keys: 8, max_txn_length: 3}
nemesis:
  - {fault: partition, targets: {one_of: [one, one-way, manager, majorities-ring, leader]}, interval: 3s}
  - {fault: kill, targets: {one_of: [head, tail, middle, manager, leader]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [one, manager, tail, head]}, interval: 2s}
  - {fault: packet, targets: {one_of: [all, head, tail, manager]}, delay: 20ms, jitter: 20ms, loss: 0.05, duplicate: 0.1, reorder: 0.1, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
