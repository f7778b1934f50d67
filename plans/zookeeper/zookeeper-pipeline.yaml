title: ZooKeeper handles pipelined requests in FIFO client order
description: >
  Six processes share one session, so a write and later reads are outstanding together. A read waits
  for the earlier writes of its session. If a write is lost in a leader change, so are the session's
  later writes.
system: {name: zookeeper, session_timeout: 3s, keep_log: true}
workload: {name: tree, pipeline: 6, read_ratio: 0.6, syncs: 0.15, closes: 0.12}
nemesis:
  - {fault: kill, targets: {one_of: [leader, one]}, interval: 4s}
  - {fault: packet, targets: {one_of: [one, leader]}, delay: 20ms, jitter: 20ms, loss: 0.05, interval: 4s}
  - {fault: partition, targets: {one_of: [leader, one]}, interval: 5s}
time_limit: 24s
concurrency: 12
rate: 75
