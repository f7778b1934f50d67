title: ZooKeeper stays linearizable with slow and full disks
description: >
  Syncs take 100 ms longer on all disks, and the disk of the leader or of another server fills up. A
  server that cannot write its log leaves the ensemble, and rejoins when space is free.
system: {name: zookeeper-server, read_mode: sync}
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: all, delay: 100ms, at: 1s, duration: 3s, every: 12s}
  - {fault: fill-disk, targets: {one_of: [leader, one]}, at: 5s, duration: 3s, every: 8s}
time_limit: 22s
concurrency: 10
rate: 100
