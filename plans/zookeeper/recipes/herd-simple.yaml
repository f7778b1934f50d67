title: A simple lock causes the herd effect, with 1365 messages for thirty clients
description: >
  Thirty clients request the lock at once, and each acquires it once. Every release wakes all
  waiters, although only one can succeed, for exactly 1.5n^2 + 0.5n requests and watch events.
system: zookeeper
workload: {name: zookeeper-herd, kind: simple}
time_limit: 30s
concurrency: 30
rate: unlimited
