title: One slow replica of the ZooKeeper-like service
description: >
  The links between one replica and the other nodes are slow for ten seconds. Client links are not
  affected.
system: zookeeper
workload: {name: register, keys: 20, read_ratio: 0.3, read_mode: sync}
nemesis:
  - {fault: packet, targets: n3, delay: 50ms, at: 5s, duration: 10s, clients: false}
time_limit: 20s
concurrency: 10
rate: 60
