title: Throughput of five ZooKeeper-like servers during failures, with real processes
description: >
  ZooKeeper, figure 8, with 30 % writes. A follower and the leader are killed and restarted in turn.
  Each server has two closed-loop clients.
system: {name: zookeeper, keep_log: true}
nodes: 5
workload: {name: tree, read_ratio: 0.7, multis: 0, closes: 0, watches: 0, syncs: 0.03, random_node_ratio: 0}
nemesis:
  - {fault: kill, targets: {one_of: [follower, leader]}, at: 3s, duration: 3s, every: 7s}
driver: live
time_limit: 16500ms
recovery_time: 2s
concurrency: 10
rate: unlimited
