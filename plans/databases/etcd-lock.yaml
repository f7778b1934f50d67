title: etcd's lock without fencing violates mutual exclusion
description: >
  Clients acquire etcd's lock, write, and release it, while members are paused for longer than a
  lease. A holder whose member is paused cannot renew its lease, so another client acquires the
  lock. When the member resumes, the first holder's write is accepted. Only followers are paused,
  because a new leader renews all leases. "etcd locks ... do not actually provide mutual exclusion":
  https://jepsen.io/analyses/etcd-3.4.3
system: {name: etcd, timeout: 10s, lock_timeout: 15s, lease: 2}
driver: live
workload: {name: lease-lock, keys: 8, hold_time: 300ms}
nemesis:
  - {fault: pause, targets: follower, at: 2s, duration: 6s, every: 9s}
time_limit: 37s
concurrency: 24
rate: unlimited
recovery_time: 6s
expect: {lock: invalid}
