title: A leader's load grows with the cluster, but that of a chain's nodes does not
description: >
  One client writes sequentially, so that no two writes share a message. A leader sends each
  follower the write and a notice of its commit, and it answers the client. The head of a chain sends
  only the write, to one node. The other nodes pass it on and acknowledge it. Heartbeats add a little
  to each figure.
workload: {name: register, keys: 5, writes_per_key: unlimited, read_ratio: 0}
route: {writes: leader}
time_limit: 2s
concurrency: 1
rate: 200
matrix:
  protocol:
    Raft: {system: raft}
    ZooKeeper: {system: zookeeper}
    chain: {system: {name: craq, apportioned: false}}
    CRAQ: {system: craq}
  nodes: [3, 5, 7]
  show: {operations: write, figures: [busiest-node-messages, p50]}
