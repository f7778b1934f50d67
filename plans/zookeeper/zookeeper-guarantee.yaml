title: ZooKeeper's guarantees hold under partitions, kills and pauses
description: >
  Clients create, update, delete, watch and read a small tree with pipelined requests, while servers
  are partitioned, killed and paused. Reads may be stale, and often are, so linearizability is not
  checked. The checker verifies ZooKeeper's actual guarantees: linearizable writes, FIFO order
  within a session, fresh reads after a sync, atomic multis, and watch events that precede the
  changed data.
system: {name: zookeeper, session_timeout: 3s, snapshot_every: 200, keep_log: true}
workload: {name: tree, pipeline: 3, closes: 0.06}
nemesis:
  - {fault: partition, targets: {one_of: [one, leader, majority, one-way]}, interval: 4s}
  - {fault: kill, targets: {one_of: [one, leader]}, interval: 3s}
  - {fault: pause, targets: {one_of: [one, follower, leader]}, interval: 3s}
time_limit: 24s
concurrency: 12
rate: 75
