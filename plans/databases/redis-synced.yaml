title: Redis with appendfsync always loses nothing in a power failure
description: >
  Like redis-unsynced, but with `appendfsync always`, so each write is synced before it is
  acknowledged.
system: {name: redis, sentinels: 1, fsync: always}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: lose-unsynced, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 12s
concurrency: 5
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
