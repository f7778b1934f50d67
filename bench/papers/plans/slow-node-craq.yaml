title: One node is ten times slower in CRAQ
description: >
  One client writes sequentially. Each replication message takes an arbitrary 1 ms to process. The
  experiment sets the slowdown factor of the middle node, n2.
system: {name: craq, managers: 1, ensemble: 0}
workload: {name: register, keys: 20, read_ratio: 0}
time_limit: 20s
concurrency: 1
rate: 20
service_times:
  update: 1ms
  nodes: {n2: 10}
driver_options: {latency: 200us, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
