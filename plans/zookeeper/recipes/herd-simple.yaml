title: The herd; thirty clients and a simple lock need 1365 messages
description: >
  Thirty clients want the lock at once, and each gets it once. Every release wakes all that wait,
  and all but one of them in vain: 1.5 n^2 + 0.5 n requests and watch events, exactly.
system: zookeeper
workload: {name: herd, kind: simple}
time_limit: 30s
concurrency: 30
