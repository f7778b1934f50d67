title: Raft compacts its log and installs snapshots under faults
description: >
  A snapshot replaces the log every few entries. Nodes that have fallen behind receive a snapshot,
  over links that lose and reorder its chunks. Every node restarts from its own snapshot.
system: {name: raft, snapshot_every: 20}
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: {one_of: [one, leader, all]}, interval: 2s}
  - {fault: partition, targets: {one_of: [one, leader]}, interval: 3s}
  - {fault: packet, targets: all, loss: 0.1, duplicate: 0.3, reorder: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
