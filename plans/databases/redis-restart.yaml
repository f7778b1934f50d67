title: Redis with Sentinel loses what it had acknowledged when its primary is restarted
description: >
  The primary is asked to end, as `systemctl restart` does, and started again at once, every three
  seconds. It takes a second to end, which is as long as Sentinel waits here. So a replica is promoted
  while the old primary is back, and acknowledges writes until it is told; these are lost. "Redis +
  Sentinel as a whole are an eventually consistent system where the merge function is last failover
  wins": https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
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
