title: PostgreSQL loses no commits when it is killed
description: >
  Like postgres-asynchronous-commit, but with PostgreSQL's default setting: a commit is acknowledged
  once its log record is on disk. See https://www.postgresql.org/docs/current/wal-async-commit.html
system: {name: postgres, settings: {synchronous_commit: on}}
driver: live
nodes: 1
workload: set
nemesis:
  - {fault: kill, targets: n1, at: 2s, duration: 300ms, every: 3s}
time_limit: 14s
concurrency: 6
rate: 200
thresholds: {min_ok_ops_during_faults: 0}     # the only node is down
