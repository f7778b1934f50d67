title: A deposed CRAQ manager cannot extend an isolated replica's lease
description: >
  One manager and one replica are partitioned from all other nodes, but not from each other. If that
  manager was the leader, another is elected and continues without the replica. Clients still send
  reads to the replica, but its leases expire no later than the old manager's own lease.
system: craq
workload: {name: register, keys: 2, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: partition, targets: {one_of: [{together: [m1, n3]}, {together: [m2, n3]}]}, interval: 4s}
time_limit: 20s
concurrency: 10
rate: 100
