title: How many messages an operation of CRAQ needs
description: >
  One client that asks one thing at a time, and no faults: what is sent for an operation is over
  before the next one. `nodes` and `workload.read_ratio` (0 or 1) are set by the claims.
system: craq
workload: {name: register, keys: 1, read_ratio: 0}
nodes: 3
time_limit: 30s
concurrency: 1
rate: 20
thresholds: {min_ok_ops: 0, reads_per_node: 0}
