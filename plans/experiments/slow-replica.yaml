title: A slow replica delays every write of a chain, but only its own clients in a quorum
description: >
  Every message between one of three replicas and the others is delayed. A chain's write enters and
  leaves the slow middle replica, so it takes two delays longer. A leader commits with the other
  follower, and only the clients that use the slow follower have to wait.
workload: {name: register, keys: 20, writes_per_key: unlimited, read_ratio: 0.3}
nemesis:
  - {fault: slow, targets: middle, delay: 50ms, clients: false, at: 2s, duration: 4s}
time_limit: 7s
concurrency: 10
rate: 60
matrix:
  protocol:
    Raft: {system: raft, nemesis.0.targets: follower}
    ZooKeeper: {system: {name: zookeeper, read_mode: sync}, nemesis.0.targets: follower}
    chain: {system: {name: craq, apportioned: false}}
    CRAQ: {system: craq}
  nemesis.0.delay: [10ms, 50ms, 100ms]
  show: {operations: write, figures: [p50, p95]}
