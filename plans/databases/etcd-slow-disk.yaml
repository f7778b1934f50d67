title: etcd stays linearizable while syncs are slow
description: >
  Each sync takes 100 ms longer, on the leader or on all members. Later the leader's syncs take a
  second, which may cost it the leadership. An entry commits when a majority has synced it, so
  writes are slower but still correct. "Each request and response may be impacted by slow disks on
  both the leader and follower": https://etcd.io/docs/v3.5/tuning
system: etcd
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: {one_of: [leader, all]}, delay: 100ms, at: 2s, duration: 3s, every: 10s}
  - {fault: slow-disk, targets: leader, delay: 1s, at: 7s, duration: 3s, every: 10s}
time_limit: 22s
concurrency: 10
rate: 100
