title: Valkey with Sentinel loses what it had acknowledged
description: >
  As redis-failover: the primary is cut off with clients attached, acknowledges what they add, and
  forgets it when it becomes the replica of another:
  https://valkey.io/topics/sentinel/. The other plans of Redis run with `--set system.name=valkey`, too.
system: valkey
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: [n1], at: 3s, duration: 8s}
time_limit: 14s
concurrency: 6
rate: 100
recovery_time: 15s
expect: {lost-writes: invalid}
