title: "A damaged record: a node that finds one does not start, and comes in again as a new one"
description: >
  A node is killed, and a record that it had made durable is changed on its disk. It finds out by
  the checksum and refuses to start: what the record held may have been promised. It is removed from
  the cluster, its disk is wiped, and it joins as a new member. Meanwhile others are cut off.
system: raft
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: corrupt, targets: [one, leader], interval: 2s}
  - {fault: partition, targets: one, interval: 1s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
