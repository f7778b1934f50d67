title: A scalable lock with n contending clients needs 6 n - 3 messages
description: >
  Like lock-simple, but with ephemeral sequential znodes. Each client watches its predecessor, so a
  release wakes one client.
system: {name: zookeeper, timeout: 60s, session_timeout: 600s}
workload: {name: herd, kind: scalable, hold_time: 300ms, retry_timeout: 1h, session: 600s}
time_limit: 2h
concurrency: 100
rate: unlimited
driver_options: {check_every: 1000000, fsync: 1us}
