title: etcd's lock, used without a fence, lets two in
description: >
  Clients take etcd's own lock, write under it and give it back, while members stand still for longer
  than a lease lasts. A holder whose member is stopped cannot keep its lease alive; the lock goes to
  another, and when the member goes on, the first one's write is accepted. "etcd locks ... do not
  actually provide mutual exclusion": https://jepsen.io/analyses/etcd-3.4.3. The members that stand
  still are no leaders: a new leader gives every lease its whole time again.
system: {name: etcd, timeout: 10s, lock_timeout: 15s, lease: 2}
driver: live
workload: {name: lease-lock, keys: 8, hold_time: 300ms}
nemesis:
  - {fault: pause, targets: follower, at: 2s, duration: 6s, every: 9s}
time_limit: 37s
concurrency: 24
recovery_time: 6s
expect: {lock: invalid}
