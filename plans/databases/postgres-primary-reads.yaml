title: PostgreSQL is linearizable where all read at the primary
description: >
  The clients of postgres-standby-reads, but the three that only read do so at n1, the primary.
system: postgres
driver: live
nodes: 2
workload: {name: register, keys: 2, readers: {node: n1, threads: 3}}
time_limit: 5s
concurrency: 9
rate: 300
recovery_time: 1s
