title: In a chain of three, an update takes 94 ms and a query 7 ms
description: >
  Chain Replication, section 5.1. A query takes a server 5 ms. An update takes 50 ms at the head and
  20 ms at each other server. A message takes 1 ms. One client runs one operation at a time. The
  paper also uses chains of 2 and 10 nodes.
system:
  name: craq
  apportioned: false
  managers: 1
  ensemble: 0
  timeout: 4s
  heartbeat: 60s          # longer than the run, so that heartbeats do not affect the results
  lease: 600s
  failure_timeout: 300s
workload: {name: register, keys: 1}
time_limit: 60s
concurrency: 1
rate: 4
service_times:
  request/read: 5ms       # all times are from Chain Replication, section 5.1
  request/write: 50ms
  update: 20ms
driver_options: {latency: 1ms, jitter: 0, fsync: 0}
thresholds: {reads_per_node: 0}
