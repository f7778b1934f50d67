title: ZooKeeper compacts its log and installs snapshots under faults
description: >
  A snapshot is taken every 40 entries. A server that needs compacted entries receives a snapshot
  instead. A killed server restarts from its own snapshot.
system: {name: zookeeper, session_timeout: 3s, snapshot_every: 40, keep_log: true}
workload: {name: tree, closes: 0.06, pipeline: 2}
nemesis:
  - {fault: kill, targets: {one_of: [one, follower, leader]}, interval: 4s}
  - {fault: partition, targets: {one_of: [one, leader]}, interval: 5s}
  - {fault: pause, targets: {one_of: [follower, one]}, interval: 5s}
time_limit: 24s
concurrency: 12
rate: 75
