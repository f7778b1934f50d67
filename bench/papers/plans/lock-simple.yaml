title: A simple lock with n contending clients needs 1.5 n^2 + 0.5 n messages
description: >
  The unmodified recipe runs against three simulated servers. Each client holds the lock until all
  others are waiting again, so the count does not depend on timing. See
  docs/benchmarks/herd-effect.md.
system: {name: zookeeper, timeout: 60s, session_timeout: 600s}
workload: {name: herd, kind: simple, hold_time: 300ms, retry_timeout: 1h, session: 600s}
time_limit: 2h
concurrency: 100
rate: unlimited
driver_options: {check_every: 1000000, fsync: 1us}
