title: A ready znode makes configuration updates atomic under faults
description: >
  A writer deletes /ready, writes five znodes and recreates /ready, all in one pipeline. A reader
  checks /ready with a watch, reads the five znodes, and starts over if the watch fires. Servers are
  partitioned, killed and paused, and writers succeed each other. No reader sees a mix of two
  configurations, or an older one than its session has already seen.
system: zookeeper
workload: {name: zookeeper-config}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, one-way, leader]}, at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: {one_of: [leader, one]}, at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: {one_of: [one, leader]}, at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 90
