title: "Torn writes: a record that is half there is none"
description: >
  Nodes are killed while their slow disks sync; of what was not synced a part stays that ends
  within a record. Its length or its checksum is wrong: a node that starts drops it, since nobody
  was told of it, and writes on from there.
system: zookeeper
workload: {name: tree, closes: 0.08}
nemesis:
  - {fault: slow-disk, targets: all, delay: 20ms, at: 500ms, duration: 18s}
  - {fault: torn-write, targets: [all, one, leader], interval: 2s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
