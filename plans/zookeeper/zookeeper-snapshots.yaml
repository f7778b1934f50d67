title: "Snapshots take the place of the log while everything goes on"
description: >
  A snapshot every 40 entries. A server that was away finds the log gone that it lacks and is sent a
  snapshot; one that was killed starts from its own.
system: {name: zookeeper, session_timeout: 3s, snapshot_every: 40, keep_log: true}
workload: {name: tree, closes: 0.06, pipeline: 2}
nemesis:
  - {fault: kill, targets: [one, follower, leader], interval: 4s}
  - {fault: partition, targets: [one, leader], interval: 5s}
  - {fault: pause, targets: [follower, one], interval: 5s}
time_limit: 24s
concurrency: 12
rate: 75
