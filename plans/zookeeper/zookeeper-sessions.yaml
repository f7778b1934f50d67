title: "Sessions: kept alive, moved, expired, and their ephemerals with them"
description: >
  Sessions are short, and clients are cut off from their servers, so that sessions move from server to
  server and some expire. A session that moves never sees an older state; what it left open at the old
  server is refused there; its ephemerals go in the entry that ends it.
system: {name: zookeeper, session_timeout: 1200ms, keep_log: true}
workload: {name: tree, closes: 0.15, random_node_ratio: 0.05}
nemesis:
  - {fault: partition, targets: [one, leader, one-way], clients: true, interval: 3s}
  - {fault: pause, targets: [one, follower, leader], interval: 4s}
  - {fault: kill, targets: [one, leader], interval: 4s}
time_limit: 24s
concurrency: 12
rate: 75
