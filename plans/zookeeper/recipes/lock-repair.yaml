title: Each lock holder repairs the previous holder's partial update
description: >
  Like lock-no-atomicity, but a new holder first completes any interrupted update. The three znodes
  are always written in the same order, so the first one has the value that the others need.
system: zookeeper
workload: {name: zookeeper-lock, keys: 2, parts: 3, crash_probability: 0.15, writes: 1, repair: true}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
