title: Redis that leaves syncing to the machine loses acknowledged writes in a power cut
description: >
  Redis with its append-only file and `appendfsync no`, on a file system that forgets at a kill
  what was not synced. What it acknowledged since is gone when it is back. A plain kill loses
  nothing, since the machine still has it. So say Redis's own docs, "Redis persistence": "no: never
  fsync": https://redis.io/docs/latest/operate/oss_and_stack/management/persistence/
system: {name: redis, sentinels: 1, fsync: "no"}
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: lose-unsynced, targets: n1, at: 3s, duration: 500ms, every: 4s}
time_limit: 12s
concurrency: 5
rate: 100
expect: {linearizable: invalid}
thresholds: {min_ok_ops_during_faults: 0}
