title: One node of the ZooKeeper-like service works ten times slower
description: >
  One client writes, one write at a time. What a node is sent by its predecessor or leader costs it
  1 ms, and n3 (a follower, not the one the client asks) so many times as much as the claims say. The times are chosen.
system: zookeeper
workload: {name: register, keys: 20, read_ratio: 0}
time_limit: 20s
concurrency: 1
rate: 20
service_times:
  appendentries: 1ms
  nodes: {n3: 10}
driver_options: {latency: 200us, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
