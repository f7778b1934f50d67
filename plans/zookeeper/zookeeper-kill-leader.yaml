title: The ZooKeeper-like service survives the loss of its leader
description: >
  The leader is repeatedly killed, and restarts from its persisted state. With a sync before each
  read, the history is linearizable, and no acknowledged write is lost.
system: zookeeper
workload: {name: cas-register, keys: 5, read_mode: sync}
nemesis:
  - {fault: kill, targets: leader, interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
