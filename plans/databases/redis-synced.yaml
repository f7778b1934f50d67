title: Redis that syncs before it answers loses nothing in a power cut
description: >
  The same as redis-unsynced with `appendfsync always`: each write is synced before it is answered,
  so that nothing is lost that was acknowledged.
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
