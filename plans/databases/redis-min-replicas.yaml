title: Redis loses acknowledged writes even with min-replicas-to-write
description: >
  Like redis-failover, but with min-replicas-to-write 1. The primary rejects writes once it has had
  no contact with a replica for ten seconds (min-replicas-max-lag). Until then it acknowledges
  writes that will be lost: "it is possible to lose acknowledged writes ... only for that time
  window". See https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
system: {name: redis, min_replicas: 1, lag: 10}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: n1, at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
