title: Galera with an unsynced log loses commits when all nodes are killed
description: >
  With innodb_flush_log_at_trx_commit=0, a node writes its log only periodically. The default
  interval is one second; this plan uses ten, so that the loss also shows on slow machines. A single
  node would recover unwritten commits from the others, but here all nodes are killed at once.
  "using these values introduces a risk of losing acknowledged transactions":
  https://mariadb.com/docs/galera-cluster/galera-management/configuration/configuring-mariadb-galera-cluster
  Jepsen reported this as MDEV-38974: https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2
system: {name: galera, settings: {innodb_flush_log_at_trx_commit: 0, innodb_flush_log_at_timeout: 10}}
driver: live
nodes: 3
workload: set
nemesis:
  - {fault: kill, targets: {together: [n1, n2, n3]}, at: 4s, duration: 500ms, every: 60s}
time_limit: 7s
concurrency: 6
rate: 100
expect: {lost-writes: [element-lost]}
thresholds: {min_ok_ops_during_faults: 0}     # all nodes are down
