title: CRAQ's managers agree on one chain despite different views
description: >
  Each manager is partitioned from a different node, and the leading manager is paused or isolated.
  There is still only one chain per epoch, because a configuration is written only if its version is
  unchanged.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - fault: partition
    targets: {one_of: [{m1: [n3], m2: [n1]}, {m1: [n1], m2: [n2]}, {m1: [n2], m2: [n3]}, manager]}
    interval: 3s
  - {fault: pause, targets: manager, interval: 5s}
time_limit: 22s
concurrency: 10
rate: 100
