title: With a fencing token a paused holder's write is refused
description: >
  The same as lock-no-fencing, but what the lock protects remembers the highest token it has seen
  (the lock's zxid) and refuses a write with a lower one.
system: zookeeper
workload: {name: lock, keys: 2, pause_probability: 0.15}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
