title: A scalable lock avoids the herd effect, with 177 messages for thirty clients
description: >
  Thirty clients request the lock at once, and each acquires it once. Every release wakes only the
  next client in the queue, for exactly 6n - 3 requests and watch events.
system: zookeeper
workload: {name: zookeeper-herd, kind: scalable}
time_limit: 30s
concurrency: 30
rate: unlimited
