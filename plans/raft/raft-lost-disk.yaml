title: Raft nodes lose their disks, and know it
description: >
  One node after another is killed and comes back with an empty disk, without anybody being told. It
  has forgotten votes and entries: it promises nothing until the leader has made it a learner and
  then a voter again. Meanwhile others are cut off.
system: {name: raft, snapshot_every: 100}
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, wipe: true, silent_wipe: true, targets: [one, leader], interval: 500ms}
  - {fault: partition, targets: [minority-third, one], interval: 700ms}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with two nodes out and one that forgot there is no majority at times
driver_options: {fsync: 2ms, check_every: 50}
