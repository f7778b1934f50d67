title: Clock jumps only make ZooKeeper sessions expire early or late
description: >
  The leader measures session timeouts with its own clock. Clocks strobe, and jump forward and back
  by up to minutes, while clients are partitioned and leaders are killed. Sessions expire too early
  or too late. However, an expiry is a log entry that all servers apply in the same order, so every
  guarantee about ordering, sessions and watches holds.
system: {name: zookeeper, session_timeout: 1200ms, keep_log: true}
workload: {name: tree, closes: 0.15, random_node_ratio: 0.05}
nemesis:
  - {fault: bump-clock, targets: {one_of: [leader, one, all]}, interval: 2s}
  - {fault: strobe-clock, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, leader, one-way]}, clients: true, interval: 3s}
  - {fault: kill, targets: {one_of: [one, leader]}, interval: 4s}
time_limit: 24s
concurrency: 12
rate: 75
