title: ZooKeeper's reads at a follower that is cut off are old
description: >
  A third of the clients read through n3 only, in sessions that stay there. A server that has lost
  its leader goes on answering until it notices, for syncLimit * tickTime, and what it answers is old:
  not linearizable. It is what ZooKeeper promises: the order of its writes, of each session, and reads
  that may be behind. https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html#ch_zkGuarantees
system: zookeeper-server
driver: live
workload: {name: register, keys: 3, readers: {node: n3, threads: 3}}
checkers: [zookeeper]
nemesis:
  - {fault: partition, targets: [n3], at: 3s, duration: 4s, every: 8s}
time_limit: 19s
concurrency: 9
rate: 100
recovery_time: 6s
expect: {linearizable: invalid}
