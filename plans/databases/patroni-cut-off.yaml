title: PostgreSQL under Patroni loses what it had acknowledged when its primary is cut off
description: >
  The primary is cut off from the other nodes, with clients still attached. It goes on acknowledging
  elements until it gives up its lease; another one is elected, which never had them. "In
  asynchronous mode the cluster is allowed to lose some committed transactions to ensure
  availability": https://patroni.readthedocs.io/en/latest/replication_modes.html
  About a quarter of all elements is lost.
system: patroni
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: partition, targets: leader, at: 3s, duration: 28s}
time_limit: 34s
concurrency: 6
rate: 50
recovery_time: 12s
expect: {lost-writes: invalid}
