title: One node of a plain chain works ten times slower
description: >
  One client writes, one write at a time. What a node is sent by its predecessor or leader costs it
  1 ms, and n2, the middle, so many times as much as the claims say. The times are chosen.
system: {name: craq, apportioned: false, managers: 1, ensemble: 0}
workload: {name: register, keys: 20, read_ratio: 0}
time_limit: 20s
concurrency: 1
rate: 20
service_times:
  update: 1ms
  nodes: {n2: 10}
driver_options: {latency: 200us, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
