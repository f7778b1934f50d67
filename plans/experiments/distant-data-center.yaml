title: A distant data center delays every write of a chain, but not of a local majority
description: >
  Two of five replicas are in a second data center, and the clients are in the first. A leader commits
  with the two followers next to it. A chain must send each write to its distant tail, and each
  read too, unless it uses CRAQ.
workload: {name: register, keys: 50, writes_per_key: unlimited, read_ratio: 0.7}
route: {writes: leader, reads: leader}   # otherwise some clients would use the distant followers
nodes: 5
nemesis:
  - {fault: slow, groups: [[n4, n5], [others, clients]], delay: 40ms, at: 2s, duration: 4s}
time_limit: 7s
concurrency: 20
rate: 100
matrix:
  protocol:
    Raft:
      system: raft
      nemesis.0.groups: [[follower, follower], [others, clients]]
    ZooKeeper:
      system: {name: zookeeper, read_mode: sync}
      nemesis.0.groups: [[follower, follower], [others, clients]]
    chain:
      system: {name: craq, apportioned: false}
    CRAQ:
      system: craq
  nemesis.0.delay: [10ms, 40ms, 80ms]
  show: {operations: [write, read], figures: p50}
