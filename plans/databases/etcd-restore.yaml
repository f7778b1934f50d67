title: etcd reuses revisions after a snapshot is restored
description: >
  A snapshot is taken, clients continue for four seconds, and the cluster is then restored from the
  snapshot. The writes in between are necessarily lost, but their revisions are also reused for
  other values. Clients that cache or watch by revision do not notice. Newer etcd versions have
  --bump-revision to prevent this. "Existing clients may perceive the revision going back":
  https://etcd.io/docs/v3.6/op-guide/recovery/#revision-difference
system: etcd
driver: live
workload: {name: register, keys: 5}
nemesis:
  - {fault: restore, targets: leader, at: 3s, duration: 4s}
time_limit: 14s
concurrency: 10
rate: 100
checkers: [revisions]
expect: {revisions: invalid}
