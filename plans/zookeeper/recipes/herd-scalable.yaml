title: No herd; thirty clients and a scalable lock need 177 messages
description: >
  Thirty clients want the lock at once, and each gets it once. Every release wakes only the next in
  the queue: 6 n - 3 requests and watch events, exactly.
system: zookeeper
workload: {name: herd, kind: scalable}
time_limit: 30s
concurrency: 30
