title: A PostgreSQL standby serves stale reads
description: >
  Three clients read from the standby n2, and the others use the primary. The primary acknowledges a
  write before the standby has it, so a read from the standby can miss it: "there will be a
  measurable delay between primary and standby". See
  https://www.postgresql.org/docs/current/hot-standby.html
system: postgres
driver: live
nodes: 2
workload: {name: register, keys: 2, readers: {node: n2, threads: 3}}
time_limit: 5s
concurrency: 9
rate: 300
recovery_time: 1s
expect: {linearizable: invalid}
