title: One workload on the ZooKeeper-like service with sync reads
description: >
  The same reads and writes on CRAQ, on Raft's key-value store and on the ZooKeeper-like service with
  sync reads, all linearizable. Handling a message costs a node 0.5 ms, whatever it is (but for
  heartbeats and leases): the time is chosen, the number of messages is the protocol's.
  `workload.read_ratio` and `concurrency` are set by the claims.
system: zookeeper
workload: {name: register, keys: 20, read_ratio: 0.9, read_mode: sync}
time_limit: 5s
concurrency: 30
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
