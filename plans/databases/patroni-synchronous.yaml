title: PostgreSQL under Patroni with synchronous_mode loses nothing when its primary is cut off
description: >
  The clients and the partition of patroni-cut-off. Here a commit is acknowledged once a standby has
  it, and only such a standby is elected. `synchronous_mode_strict` keeps Patroni from going on
  without one. https://patroni.readthedocs.io/en/latest/replication_modes.html#synchronous-mode
system: {name: patroni, dynamic: {synchronous_mode: true, synchronous_mode_strict: true}}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: leader, at: 3s, duration: 28s}
time_limit: 34s
concurrency: 6
rate: 50
recovery_time: 12s
thresholds: {min_ok_ops_during_faults: 0}     # a slow machine elects another primary only when the partition is over
