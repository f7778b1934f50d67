title: After a sync ZooKeeper's reads are never old
description: >
  The same clients and the same partitions as zookeeper-server-stale-reads, but every read is a sync and then
  a read in one session: linearizable. A follower that is cut off cannot answer.
  https://zookeeper.apache.org/doc/r3.8.0/zookeeperInternals.html#sc_consistency
system: zookeeper-server
driver: live
workload: {name: register, keys: 3, read_mode: sync, readers: {node: n3, threads: 3}}
checkers: [zookeeper]
nemesis:
  - {fault: partition, targets: [n3], at: 3s, duration: 4s, every: 8s}
time_limit: 19s
concurrency: 9
rate: 100
recovery_time: 6s
