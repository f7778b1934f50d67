title: One workload on the ZooKeeper-like service with sync reads
description: >
  The same linearizable workload runs on CRAQ, the Raft key-value store, and the ZooKeeper-like
  service with sync reads. Every message except heartbeats and leases takes an arbitrary 0.5 ms to
  process, so throughput reflects each protocol's message count. The experiment sets
  `workload.read_ratio` and `concurrency`.
system: zookeeper
workload: {name: register, keys: 20, read_ratio: 0.9, read_mode: sync}
time_limit: 5s
concurrency: 30
rate: unlimited
service_times:
  sessionrequest: 500us
  forwardedwrite: 500us
  appendentries: 500us
  appendaccepted: 500us
  commitnotice: 500us
  readindex: 500us
  readindexreply: 500us
driver_options: {latency: 2ms, jitter: 0, fsync: 0}
thresholds: {min_ok_ops: 0, reads_per_node: 0}
