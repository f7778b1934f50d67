title: A ZooKeeper leader that stood still answers syncs from its old state
description: >
  A sync asks the leader, and no majority. So a leader that stood still, and was replaced meanwhile, answers the
  syncs that wait for it with what it had, until it hears of the new one. The manual says so: a sync "does not
  strictly guarantee up-to-date data because sync is not currently a quorum operation".
  https://zookeeper.apache.org/doc/r3.8.0/zookeeperInternals.html#sc_consistency
  https://issues.apache.org/jira/browse/ZOOKEEPER-1675
system: {name: zookeeper-server, session_timeout: 10s}  # clients stay until the leader goes on
driver: live
workload: {name: register, keys: 3, read_mode: sync, readers: {node: leader, threads: 3}}
checkers: [zookeeper]
nemesis:
  - {fault: pause, targets: leader, at: 2s, duration: 6s, every: 10s}
time_limit: 30s
concurrency: 9
rate: 100
recovery_time: 6s
expect: {linearizable: invalid}
