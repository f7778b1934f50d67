title: The ZooKeeper-like service survives the loss of its leader
description: >
  The leader is killed again and again and comes back from what it had persisted. With sync reads
  the history stays linearizable; nothing acknowledged is lost.
system: zookeeper
workload: {name: cas-register, keys: 5, read_mode: sync}
nemesis:
  - {fault: kill, targets: leader, interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
