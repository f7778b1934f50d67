title: "All that ZooKeeper promises, under every fault"
description: >
  Clients create, change, delete, watch and read a small tree, several requests open at a time, while
  servers are cut off, killed and paused. Reads may be old, and with many a seed some are: linearizable is
  not what is asked for. The checker asks for what ZooKeeper does promise: linearizable writes, each
  session's own order, fresh reads after a sync, atomic multis, watches before the news they tell of.
system: {name: zookeeper, session_timeout: 3s, snapshot_every: 200, keep_log: true}
workload: {name: tree, pipeline: 3, closes: 0.06}
nemesis:
  - {fault: partition, targets: [one, leader, majority, one-way], interval: 4s}
  - {fault: kill, targets: [one, leader], interval: 3s}
  - {fault: pause, targets: [one, follower, leader], interval: 3s}
time_limit: 24s
concurrency: 12
rate: 75
