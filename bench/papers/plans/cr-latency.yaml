title: An update of a chain of three takes 94 ms, a query 7 ms
description: >
  Chain Replication, section 5.1: a query takes a server 5 ms, an update 50 ms at the head, what it
  forwards 20 ms at each of the others, a message 1 ms. One client, one operation at a time. The
  longer chains of the paper are `nodes` 2 and 10.
system:
  name: craq
  apportioned: false
  managers: 1
  ensemble: 0
  timeout: 4s
  heartbeat: 60s          # nobody asks whether anybody lives while this lasts
  lease: 600s
  failure_timeout: 300s
workload: {name: register, keys: 1}
time_limit: 60s
concurrency: 1
rate: 4
service_times:
  request/read: 5ms       # Chain Replication 5.1, as are the others
  request/write: 50ms
  update: 20ms
driver_options: {latency: 1ms, jitter: 0, fsync: 0}
thresholds: {reads_per_node: 0}
