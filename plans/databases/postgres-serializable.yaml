title: "PostgreSQL's serializable keeps its word"
description: >
  The clients of postgres-write-skew with `isolation: serializable`: one of two transactions that
  would make a skew fails. https://www.postgresql.org/docs/current/transaction-iso.html
system: {name: postgres, isolation: serializable}
driver: live
nodes: 1
workload: {name: append, keys: 4, level: serializable}
time_limit: 5s
concurrency: 8
rate: 200
recovery_time: 500ms
