title: PostgreSQL with Patroni's synchronous_mode loses nothing when the primary is isolated
description: >
  Like patroni-cut-off, but a commit is acknowledged only once a standby has it, and only such a
  standby can be elected. `synchronous_mode_strict` prevents Patroni from continuing without one.
  See https://patroni.readthedocs.io/en/latest/replication_modes.html#synchronous-mode
system: {name: patroni, dynamic: {synchronous_mode: true, synchronous_mode_strict: true}}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: leader, at: 3s, duration: 28s}
time_limit: 34s
concurrency: 6
rate: 50
recovery_time: 12s
thresholds: {min_ok_ops_during_faults: 0}     # on a slow machine, the election can outlast the partition
