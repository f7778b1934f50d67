title: A restored etcd snapshot gives out revisions a second time
description: >
  A snapshot is taken, clients go on for four seconds, and the cluster begins anew from the snapshot.
  What was written meanwhile is lost, as it has to be; but the revisions of it are given out again, to
  other values. Who caches or watches by revision does not notice. "Existing clients may perceive the
  revision going back": https://etcd.io/docs/v3.6/op-guide/recovery/#revision-difference. Newer
  versions than those here have --bump-revision against it.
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
