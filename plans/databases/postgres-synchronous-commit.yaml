title: PostgreSQL loses no commit when it is killed
description: >
  The clients and kills of postgres-asynchronous-commit, with PostgreSQL's default: a commit is
  acknowledged once the log is on disk. https://www.postgresql.org/docs/current/wal-async-commit.html
system: {name: postgres, settings: {synchronous_commit: on}}
driver: live
nodes: 1
workload: set
nemesis:
  - {fault: kill, targets: n1, at: 2s, duration: 300ms, every: 3s}
time_limit: 14s
concurrency: 6
rate: 200
recovery_time: 1s
thresholds: {min_ok_ops_during_faults: 0}     # its only node is down
