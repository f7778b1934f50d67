title: Galera with a synced log loses nothing when all nodes are killed
description: >
  Like galera-unsynced, but with MariaDB's default of innodb_flush_log_at_trx_commit=1, so each
  commit is on disk before it is acknowledged. See
  https://mariadb.com/docs/server/server-usage/storage-engines/innodb/innodb-system-variables#innodb_flush_log_at_trx_commit
system: {name: galera, settings: {innodb_flush_log_at_trx_commit: 1}}
driver: live
nodes: 3
workload: set
nemesis:
  - {fault: kill, targets: {together: [n1, n2, n3]}, at: 4s, duration: 500ms, every: 60s}
time_limit: 7s
concurrency: 6
rate: 100
thresholds: {min_ok_ops_during_faults: 0}     # all nodes are down
