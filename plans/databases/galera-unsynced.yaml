title: Galera that does not sync its log loses commits when all nodes are killed
description: >
  All nodes are killed at once. With innodb_flush_log_at_trx_commit=0 a node writes its log now and
  then: once a second by default, every ten seconds here, so that it shows on slow machines, too.
  What it had not written is gone. One node alone would get it from the others. "using these values
  introduces a risk of losing acknowledged transactions": https://mariadb.com/docs/galera-cluster/galera-management/configuration/configuring-mariadb-galera-cluster
system: {name: galera, settings: {innodb_flush_log_at_trx_commit: 0, innodb_flush_log_at_timeout: 10}}
driver: live
nodes: 3
workload: set
nemesis:
  - {fault: kill, targets: [[n1, n2, n3]], at: 4s, duration: 500ms, every: 60s}
time_limit: 7s
concurrency: 6
rate: 100
recovery_time: 10s
expect: {lost-writes: invalid}
thresholds: {min_ok_ops_during_faults: 0}     # all nodes are down
