title: Each holder first puts right what the one before left half done
description: >
  The same as lock-no-atomicity, but whoever gets the lock first finishes what it finds begun: the
  three znodes are always written in the same order, so the first one says what the others are to
  be.
system: zookeeper
workload: {name: lock, keys: 2, parts: 3, crash_probability: 0.15, writes: 1, repair: true}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
