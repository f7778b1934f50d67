title: A chain waits for its slowest processor, but a quorum does not
description: >
  One client writes sequentially. A replica needs an arbitrary 1 ms to process a write, but n3 needs
  a multiple of that. It is the tail of the chain, or a follower.
workload: {name: register, keys: 20, writes_per_key: unlimited, read_ratio: 0}
route: {writes: leader}
time_limit: 5s
concurrency: 1
rate: 20
seed: 1                       # with some seeds, n3 is elected leader
driver_options: {latency: 200us, jitter: 0, fsync: 0}
matrix:
  protocol:
    Raft: {system: raft, service_times.appendentries: 1ms}
    ZooKeeper: {system: zookeeper, service_times.appendentries: 1ms}
    chain: {system: {name: craq, apportioned: false}, service_times.update: 1ms}
    CRAQ: {system: craq, service_times.update: 1ms}
  service_times.nodes.n3: [1, 10, 20]
  show: {operations: write, figures: p50}
