title: "etcd's lock with a fence: no write of a holder that has lost it is accepted"
description: >
  The same clients and the same members that stand still as in etcd-lock, but each write is one
  transaction with the question whether the lock's own key is there still. So a late write is
  refused. https://etcd.io/docs/v3.5/learning/why/#notes-on-the-usage-of-lock-and-lease
system: {name: etcd, timeout: 10s, lock_timeout: 15s, lease: 2}
driver: live
workload: {name: lease-lock, keys: 8, hold_time: 300ms, fenced: true}
nemesis:
  - {fault: pause, targets: follower, at: 2s, duration: 6s, every: 9s}
time_limit: 37s
concurrency: 24
recovery_time: 6s
