title: Messages per operation in CRAQ
description: >
  One client runs one operation at a time without faults, so the messages of different operations do
  not overlap. The experiment sets `nodes` and `workload.read_ratio` (0 or 1).
system: craq
workload: {name: register, keys: 1, read_ratio: 0}
nodes: 3
time_limit: 30s
concurrency: 1
rate: 20
thresholds: {min_ok_ops: 0, reads_per_node: 0}
