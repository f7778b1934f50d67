title: ZooKeeper's guarantees hold through membership changes
description: >
  Servers are removed, added and replaced with empty disks, while the network is partitioned. The
  sessions of a removed server move to the others, and keep their order and their watches.
system: {name: zookeeper, session_timeout: 1500ms, snapshot_every: 50, keep_log: true}
nodes: 4
workload: {name: tree, closes: 0.1}
nemesis:
  - {fault: membership, targets: {one_of: [one, leader]}, interval: 700ms}
  - {fault: partition, targets: {one_of: [one, leader]}, interval: 1500ms}
  - {fault: kill, wipe: true, targets: {one_of: [one, leader]}, interval: 2s}
time_limit: 16s
concurrency: 8
rate: 50
thresholds: {min_ok_ops_during_faults: 0}    # a fault in a shrunken cluster can leave no majority
