title: "Full disks: a node that cannot write ends, and comes back when there is room"
description: >
  The disks of a leader or of two of five nodes fill up. A node that cannot write what it has to
  promise must not go on as if it had: it ends. The others go on, and when there is room it starts
  again with all that it had. Meanwhile others are cut off.
system: raft
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: fill-disk, targets: [minority, leader], interval: 2s}
  - {fault: partition, targets: one, interval: 3s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with two ended and one cut off there is no majority at times
