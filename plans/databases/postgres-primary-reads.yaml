title: PostgreSQL is linearizable if all reads go to the primary
description: >
  Like postgres-standby-reads, but the three read-only clients use the primary, n1.
system: postgres
driver: live
nodes: 2
workload: {name: register, keys: 2, readers: {node: n1, threads: 3}}
time_limit: 5s
concurrency: 9
rate: 300
recovery_time: 1s
