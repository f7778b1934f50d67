title: ZooKeeper sessions move between servers, and expire with their ephemeral znodes
description: >
  Sessions are short, and clients are partitioned from their servers, so sessions move and some
  expire. A session that moves never sees older state, and the old server rejects its outstanding
  requests. The log entry that ends a session also deletes its ephemeral znodes.
system: {name: zookeeper, session_timeout: 1200ms, keep_log: true}
workload: {name: tree, closes: 0.15, random_node_ratio: 0.05}
nemesis:
  - {fault: partition, targets: {one_of: [one, leader, one-way]}, clients: true, interval: 3s}
  - {fault: pause, targets: {one_of: [one, follower, leader]}, interval: 4s}
  - {fault: kill, targets: {one_of: [one, leader]}, interval: 4s}
time_limit: 24s
concurrency: 12
rate: 75
