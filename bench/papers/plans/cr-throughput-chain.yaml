title: "Throughput of a chain against the share of updates: Chain Replication, figure 4"
description: >
  25 clients, each with one request at a time, as fast as they are answered. `nodes` is the paper's
  t; `workload.read_ratio` is set by the claims.
system:
  name: craq
  apportioned: false
  managers: 1
  ensemble: 0
  timeout: 60s
  heartbeat: 60s          # nobody asks whether anybody lives while this lasts
  lease: 600s
  failure_timeout: 300s
workload: {name: register, keys: 200, read_ratio: 0.5}
time_limit: 24s
concurrency: 25
service_times:
  request/read: 5ms       # Chain Replication 5.1, as are the others
  request/write: 50ms
  update: 20ms
driver_options: {latency: 1ms, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
