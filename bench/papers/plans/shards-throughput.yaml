title: More chains, more writes
description: >
  An update costs each node that takes it 5 ms; clients write as fast as they are answered. `nodes`
  and `system.chains` are set by the claims: 1, 2 and 4 chains of three. The time is chosen.
system:
  name: craq
  chains: 1
  managers: 1
  ensemble: 0
  timeout: 60s
  heartbeat: 60s          # nobody asks whether anybody lives while this lasts
  lease: 600s
  failure_timeout: 300s
nodes: 3
workload: {name: register, keys: 640, read_ratio: 0}
time_limit: 8s
concurrency: 80
service_times:
  request/write: 5ms
  update: 5ms
driver_options: {latency: 200us, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
