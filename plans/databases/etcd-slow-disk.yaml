title: etcd stays linearizable while syncs are slow
description: >
  Each sync of the leader's disk, or of all disks, takes 100 ms longer; then one of the leader's takes
  a second, for which it may lose its place. An entry counts when a majority has synced it, so that
  writes take longer, and nothing else changes. "Each request and response may be impacted by slow
  disks on both the leader and follower": https://etcd.io/docs/v3.5/tuning
system: etcd
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: [leader, all], delay: 100ms, at: 2s, duration: 3s, every: 10s}
  - {fault: slow-disk, targets: leader, delay: 1s, at: 7s, duration: 3s, every: 10s}
time_limit: 22s
concurrency: 10
rate: 100
