title: A lock does not provide atomicity, so the next holder sees partial updates
description: >
  A holder updates three znodes in turn, and sometimes crashes in between. Its session expires, and
  the next holder reads the partial update. Invalid with every seed.
system: zookeeper
workload: {name: zookeeper-lock, keys: 2, parts: 3, crash_probability: 0.15, writes: 1}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
expect: {atomicity: invalid}
