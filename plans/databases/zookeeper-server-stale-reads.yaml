title: ZooKeeper serves stale reads on an isolated follower
description: >
  A third of the clients read only through n3, in sessions that stay on that server. A server that
  has lost its leader keeps serving reads for syncLimit * tickTime, so they are not linearizable.
  ZooKeeper allows this: it orders writes and each session's requests, but reads may be stale. See
  https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html#ch_zkGuarantees
system: zookeeper-server
driver: live
workload: {name: register, keys: 3, readers: {node: n3, threads: 3}}
checkers: [zookeeper]
nemesis:
  - {fault: partition, targets: n3, at: 3s, duration: 4s, every: 8s}
time_limit: 19s
concurrency: 9
rate: 100
recovery_time: 6s
expect: {linearizable: invalid}
