title: A fencing token rejects the write of a paused lock holder
description: >
  Like lock-no-fencing, but the protected znode stores the highest token that it has seen (the
  lock's zxid), and rejects writes with a lower one.
system: zookeeper
workload: {name: zookeeper-lock, keys: 2, pause_probability: 0.15}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
