title: A Raft node with a corrupt record refuses to start, and rejoins as a new member
description: >
  A node is killed, and one of its durable records is corrupted. The node detects this by the
  checksum and refuses to start, because it may have acknowledged the record. It is removed from the
  cluster, its disk is wiped, and it joins as a new member. Meanwhile other nodes are partitioned.
system: raft
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: corrupt, targets: {one_of: [one, leader]}, interval: 2s}
  - {fault: partition, targets: one, interval: 1s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
