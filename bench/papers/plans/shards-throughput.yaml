title: Write throughput scales with the number of chains
description: >
  Closed-loop clients write, and each update takes an arbitrary 5 ms at each node. The experiment
  sets `nodes` and `system.chains` for 1, 2 and 4 chains of three nodes.
system:
  name: craq
  chains: 1
  managers: 1
  ensemble: 0
  timeout: 60s
  heartbeat: 60s          # longer than the run, so that heartbeats do not affect the results
  lease: 600s
  failure_timeout: 300s
nodes: 3
workload: {name: register, keys: 640, read_ratio: 0}
time_limit: 8s
concurrency: 80
rate: unlimited
service_times:
  request/write: 5ms
  update: 5ms
driver_options: {latency: 200us, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
