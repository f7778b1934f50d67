title: Raft stays linearizable under overlapping faults
description: >
  Partitions, kills, pauses and slow, lossy links overlap. The workload uses registers, lists and
  counters, with lease reads and frequent snapshots.
system: {name: raft, read_mode: lease, snapshot_every: 100, timeout: 2s}
nodes: 5
workload: {name: kv, keys: 6, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [one, one-way, leader, majorities-ring, minority]}, interval: 3s}
  - {fault: kill, targets: {one_of: [leader, one, majority, follower]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [one, leader, minority]}, interval: 1500ms}
  - {fault: packet, targets: {one_of: [all, leader, one]}, delay: 20ms, jitter: 20ms, loss: 0.05, duplicate: 0.1, reorder: 0.1, interval: 2500ms}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
