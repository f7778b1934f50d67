title: Chain replication stays linearizable under overlapping faults
description: >
  Partitions, kills, pauses and slow, lossy links overlap. They affect replicas, managers and
  ensemble servers. Clients send reads to every node.
system: {name: craq, apportioned: false, timeout: 2s}
workload: {name: cas-register, keys: 4, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [one, one-way, manager, majorities-ring, leader]}, interval: 3s}
  - {fault: kill, targets: {one_of: [head, tail, middle, manager, leader]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [one, manager, tail, head]}, interval: 2s}
  - {fault: packet, targets: {one_of: [all, head, tail, manager]}, delay: 20ms, jitter: 20ms, loss: 0.05, duplicate: 0.1, reorder: 0.1, interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
