title: "Throughput of a primary and its backups against the share of updates: Chain Replication, figure 4"
description: >
  As cr-throughput-chain, with the toy, whose primary waits for all its backups. All times are a
  tenth of the paper's, since the toy takes whom it has not heard of for half a second for dead: a
  queue of 25 updates would be longer. So its throughput is ten times the paper's.
system: {name: toy, timeout: 60s}
workload: {name: register, keys: 200, read_ratio: 0.5}
time_limit: 2400ms
concurrency: 25
service_times:
  toyrequest/read: 500us     # a tenth of Chain Replication 5.1
  toyrequest/write: 5ms
  toywrite: 2ms
driver_options: {latency: 100us, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
