title: A lock gives no atomicity; the next holder sees half-done work
description: >
  A holder updates three znodes, one after the other. Now and then its client dies half-way. Its
  session runs out, the lock goes to the next, and that one reads what was left. Invalid with every
  seed.
system: zookeeper
workload: {name: lock, keys: 2, parts: 3, crash_probability: 0.15, writes: 1}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
expect: {atomicity: invalid}
