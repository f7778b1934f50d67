title: Raft nodes rejoin safely after losing their disks
description: >
  Nodes are killed one at a time and restart with empty disks, without notice to the cluster. Such a
  node has lost its votes and entries, so it does not count toward a quorum until the leader has
  made it a learner and then a voter again. Meanwhile other nodes are partitioned.
system: {name: raft, snapshot_every: 100}
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, wipe: true, silent_wipe: true, targets: {one_of: [one, leader]}, interval: 500ms}
  - {fault: partition, targets: {one_of: [minority-third, one]}, interval: 700ms}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # a partition and a wiped node can leave no majority
driver_options: {fsync: 2ms, check_every: 50}
