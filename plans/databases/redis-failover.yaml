title: Redis with Sentinel loses acknowledged writes in a failover
description: >
  The primary is partitioned from its replicas and the sentinels, but not from its clients. It keeps
  acknowledging writes while another primary is elected. When the partition heals, it becomes a
  replica and discards those writes. The checker counts the lost elements. "Redis Sentinel ...
  acknowledged writes are not guaranteed to be retained":
  https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/ and
  https://aphyr.com/posts/283-call-me-maybe-redis. Jepsen tested 2.6.13; this is the oldest version
  on conda-forge.
system: {name: redis, version: "6.2.5"}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: n1, at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
