title: etcd's lock with fencing rejects writes from a former holder
description: >
  Like etcd-lock, but each write is a transaction that also checks that the holder's lock key still
  exists, so a late write is rejected. See
  https://etcd.io/docs/v3.5/learning/why/#notes-on-the-usage-of-lock-and-lease
system: {name: etcd, timeout: 10s, lock_timeout: 15s, lease: 2}
driver: live
workload: {name: lease-lock, keys: 8, hold_time: 300ms, fenced: true}
nemesis:
  - {fault: pause, targets: follower, at: 2s, duration: 6s, every: 9s}
time_limit: 37s
concurrency: 24
rate: unlimited
recovery_time: 6s
