title: One workload on CRAQ
description: >
  The same reads and writes on CRAQ, on Raft's key-value store and on the ZooKeeper-like service with
  sync reads, all linearizable. Handling a message costs a node 0.5 ms, whatever it is (but for
  heartbeats and leases): the time is chosen, the number of messages is the protocol's.
  `workload.read_ratio` and `concurrency` are set by the claims.
system: {name: craq, managers: 1, ensemble: 0}
workload: {name: register, keys: 20, read_ratio: 0.9}
time_limit: 5s
concurrency: 30
service_times:
  request: 500us
  update: 500us
  ack: 500us
  versionquery: 500us
  versionreply: 500us
driver_options: {latency: 2ms, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
