title: Redis loses acknowledged elements also where it waits for a replica that it takes to be there
description: >
  As redis-failover, with min-replicas-to-write 1: the primary refuses to write once it has heard of
  no replica for ten seconds (min-replicas-max-lag). Until then it acknowledges what it will lose:
  "it is possible to lose acknowledged writes ... only for that time window",
  https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
system: {name: redis, min_replicas: 1, lag: 10}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: [n1], at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
