title: A paused ZooKeeper leader serves stale reads even after a sync
description: >
  A sync contacts the leader, not a quorum. A leader that was replaced while it was paused therefore
  completes the pending syncs from its old state, until it learns of the new leader. The manual says
  that a sync "does not strictly guarantee up-to-date data because sync is not currently a quorum
  operation". See https://zookeeper.apache.org/doc/r3.8.0/zookeeperInternals.html#sc_consistency and
  https://issues.apache.org/jira/browse/ZOOKEEPER-1675
system: {name: zookeeper-server, session_timeout: 10s}  # sessions outlast the pause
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
