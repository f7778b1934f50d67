title: A scalable lock for n clients at once needs 6 n - 3 messages
description: >
  As lock-simple, with ephemeral sequential znodes: each client watches the one before it, and a
  release wakes one.
system: {name: zookeeper, timeout: 60s, session_timeout: 600s}
workload: {name: herd, kind: scalable, hold_time: 300ms, retry_timeout: 1h, session: 600s}
time_limit: 2h
concurrency: 100
driver_options: {check_every: 1000000, fsync: 1us}
