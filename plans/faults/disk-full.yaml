title: A Raft node exits on a full disk, and recovers when space is free
description: >
  The disks of the leader, or of two of the five nodes, fill up. A node that cannot persist its
  state must exit. The others continue, and the node restarts with its state intact when space is
  free. Meanwhile other nodes are partitioned.
system: raft
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: fill-disk, targets: {one_of: [minority, leader]}, interval: 2s}
  - {fault: partition, targets: one, interval: 3s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # two full disks and a partition can leave no majority
