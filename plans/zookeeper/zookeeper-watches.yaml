title: ZooKeeper's watches fire once and before newer data, even across reconnects
description: >
  Most reads set a watch. Its event must be delivered once, before the first response that reflects
  the change, even if the session has moved to another server.
system: {name: zookeeper, session_timeout: 2s, keep_log: true}
workload: {name: tree, watches: 0.8, read_ratio: 0.6, multis: 0.25, closes: 0.06, pipeline: 2}
nemesis:
  - {fault: partition, targets: {one_of: [one, leader, one-way]}, clients: true, interval: 3s}
  - {fault: kill, targets: {one_of: [one, leader]}, interval: 3s}
  - {fault: pause, targets: {one_of: [one, follower]}, interval: 4s}
time_limit: 24s
concurrency: 12
rate: 75
