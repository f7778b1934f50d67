title: ZooKeeper discards a torn record on recovery
description: >
  Nodes are killed while their slow disks sync, so the surviving data ends in the middle of a
  record. On restart a node detects the wrong length or checksum. It discards the record, which was
  never acknowledged, and continues the log from there.
system: zookeeper
workload: {name: tree, closes: 0.08}
nemesis:
  - {fault: slow-disk, targets: all, delay: 20ms, at: 500ms, duration: 18s}
  - {fault: torn-write, targets: {one_of: [all, one, leader]}, interval: 2s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
