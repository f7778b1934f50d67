title: Redis loses writes that WAIT confirmed on a majority of servers
description: >
  A write succeeds only once WAIT reports that two of the three servers have it. These two are then
  partitioned from the third and the sentinels, and go on confirming writes. The sentinels promote
  the third, whose data replaces theirs. "WAIT does not make Redis a strongly consistent store":
  https://redis.io/docs/latest/commands/wait/. Jepsen showed this for an experimental WAIT, with
  another failover mechanism: https://aphyr.com/posts/307-call-me-maybe-redis-redux
system: {name: redis, version: "6.2.5", wait: 1}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: [n1, n2], at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 20s
expect: {lost-writes: invalid}
