title: PostgreSQL with synchronous_commit off loses commits when it is killed
description: >
  The only node is killed four times. With this setting it acknowledges a commit before it writes
  the log, so recent commits are lost: "there is a short time window between the report of
  transaction completion to the client and the time that the transaction is truly committed". See
  https://www.postgresql.org/docs/current/wal-async-commit.html
system: {name: postgres, settings: {synchronous_commit: off}}
driver: live
nodes: 1
workload: set
nemesis:
  - {fault: kill, targets: n1, at: 2s, duration: 300ms, every: 3s}
time_limit: 14s
concurrency: 6
rate: 200
expect: {lost-writes: invalid}
thresholds: {min_ok_ops_during_faults: 0}     # the only node is down
