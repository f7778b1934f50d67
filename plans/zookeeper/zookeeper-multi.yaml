title: ZooKeeper's multi applies all operations at one zxid, or none
description: >
  Half of the updates are multis, and a third of those contain an operation that fails. No client
  sees part of a multi, either while it is applied or after it has failed.
system: {name: zookeeper, session_timeout: 3s, keep_log: true}
workload: {name: tree, multis: 0.5, closes: 0.06, keys: 3}
nemesis:
  - {fault: kill, targets: {one_of: [one, leader]}, interval: 4s}
  - {fault: partition, targets: {one_of: [one, leader, majority]}, interval: 4s}
time_limit: 24s
concurrency: 12
rate: 75
