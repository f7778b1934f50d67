title: CRAQ's managers see different things, and only one of them decides
description: >
  Each manager loses sight of other nodes; the one that leads is paused, killed or cut off. There is
  one chain an epoch all the same, since a configuration is written only at the version that was read.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - fault: partition
    targets: [{m1: [n3], m2: [n1]}, {m1: [n1], m2: [n2]}, {m1: [n2], m2: [n3]}, manager]
    interval: 3s
  - {fault: pause, targets: manager, interval: 5s}
time_limit: 22s
concurrency: 10
rate: 100
