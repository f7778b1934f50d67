title: Sharded CRAQ stays linearizable under overlapping faults
description: >
  There are two chains and a spare. Key ranges move between them while replicas, managers and
  ensemble servers are partitioned, killed, paused and slowed.
system: {name: craq, chains: 2, spares: 1, timeout: 1s}
nodes: 7
workload: {name: cas-register, keys: 10}
nemesis:
  - {fault: move-shards, slots: 12, interval: 500ms}
  - {fault: partition, targets: {one_of: [one, one-way, manager, majorities-ring, head, minority, leader]}, interval: 2500ms}
  - {fault: kill, targets: {one_of: [head, tail, middle, manager, one, leader]}, interval: 2s}
  - {fault: pause, targets: {one_of: [head, one, manager, tail]}, interval: 2500ms}
  - {fault: packet, targets: {one_of: [all, head, tail, manager]}, delay: 20ms, jitter: 20ms, loss: 0.05, duplicate: 0.1, reorder: 0.1, interval: 3s}
time_limit: 22s
concurrency: 12
rate: 120
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
