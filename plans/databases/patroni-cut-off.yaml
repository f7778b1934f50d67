title: PostgreSQL with Patroni loses acknowledged writes when the primary is isolated
description: >
  The primary is partitioned from the other nodes, but not from its clients. It acknowledges writes
  until it gives up its lease, and the newly elected primary does not have them. About a quarter of
  all elements are lost. "In asynchronous mode the cluster is allowed to lose some committed
  transactions to ensure availability":
  https://patroni.readthedocs.io/en/latest/replication_modes.html
system: patroni
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: leader, at: 3s, duration: 28s}
time_limit: 34s
concurrency: 6
rate: 50
recovery_time: 35s  # The former primary needs about 21 s to return as a standby.
expect: {lost-writes: invalid}
