title: A simple lock for n clients at once needs 1.5 n^2 + 0.5 n messages
description: >
  The recipe as it is against three simulated servers. Every holder works long enough for all
  others to be waiting again, so that the count depends on nobody's speed; see docs/benchmarks/herd-effect.md.
system: {name: zookeeper, timeout: 60s, session_timeout: 600s}
workload: {name: herd, kind: simple, hold_time: 300ms, retry_timeout: 1h, session: 600s}
time_limit: 2h
concurrency: 100
driver_options: {check_every: 1000000, fsync: 1us}
