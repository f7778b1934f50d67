title: A node that is taken out of its chain while it is cut off serves nothing stale
description: >
  The tail is cut off from all other nodes, but not from clients that read there, and an administrator
  takes it out of the chain at that moment. The chain goes on without it only when its lease is over.
system: {name: craq, timeout: 500ms}
workload: {name: register, keys: 3, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: partition, targets: n3, at: 2s, duration: 1500ms, every: 5s}
  - {fault: membership, targets: n3, at: 2050ms, duration: 2s, every: 5s}
time_limit: 24s
concurrency: 12
rate: 300
thresholds: {min_ok_ops_during_faults: 0}
