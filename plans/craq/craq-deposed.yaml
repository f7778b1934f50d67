title: A manager of CRAQ that is cut off together with a replica keeps it in the chain no longer than it may
description: >
  One manager and one replica are cut off from all others, and not from each other. If that manager
  was the one that leads, another is elected and goes on without the replica, whose clients still
  ask it: the leases that it is granted end with its manager's own.
system: craq
workload: {name: register, keys: 2, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: partition, targets: [[m1, n3], [m2, n3]], interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
