title: Valkey with Sentinel loses acknowledged writes in a failover
description: >
  As in redis-failover, the isolated primary acknowledges its clients' writes, and discards them
  when it becomes a replica. Redis plans without a `version` also run on Valkey with `--set
  system.name=valkey`. See https://valkey.io/topics/sentinel/
system: valkey
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: n1, at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
