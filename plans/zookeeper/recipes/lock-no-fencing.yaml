title: Without fencing, a paused lock holder overwrites the next holder's writes
description: >
  A client is sometimes paused in its critical section beyond its session timeout. Another client
  acquires the lock, and the first then resumes as if it still held it. Tokens are not compared, so
  its write is accepted. Invalid with every seed.
system: zookeeper
workload: {name: zookeeper-lock, keys: 2, fencing: false, pause_probability: 0.15}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
expect: {lock: invalid}
