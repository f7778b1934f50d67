title: Redis with Sentinel loses acknowledged writes when the primary is restarted
description: >
  Every three seconds the primary is restarted gracefully, as by `systemctl restart`. Its shutdown
  takes a second, which is Sentinel's failure timeout here. A replica is therefore promoted just as
  the old primary returns. The old primary acknowledges writes until it is demoted, and these are
  lost. "Redis + Sentinel as a whole are an eventually consistent system where the merge function is
  last failover wins": https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
system: redis
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: restart, targets: leader, at: 3s, every: 3s}
time_limit: 22s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
