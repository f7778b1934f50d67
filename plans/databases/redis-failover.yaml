title: Redis with Sentinel loses what it had acknowledged
description: >
  The primary is cut off from its replicas and the sentinels, with clients still attached. They go on
  adding elements, all acknowledged; another primary is elected meanwhile, and when the link is mended
  the first one becomes its replica, and forgets. How many were lost is counted. "Redis Sentinel ...
  acknowledged writes are not guaranteed to be retained":
  https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/ and
  https://aphyr.com/posts/283-call-me-maybe-redis
system: redis
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: [n1], at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
