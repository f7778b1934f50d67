title: Redis with appendfsync no loses acknowledged writes in a power failure
description: >
  Redis uses its append-only file with `appendfsync no`, on a file system that discards unsynced
  data when the node is killed. Writes acknowledged since the last sync are lost. A plain kill would
  lose nothing, because the data is still in the page cache. The Redis documentation describes the
  setting as "no: never fsync":
  https://redis.io/docs/latest/operate/oss_and_stack/management/persistence/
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
