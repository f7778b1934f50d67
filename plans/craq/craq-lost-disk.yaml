title: A CRAQ node rejoins after losing its disk
description: >
  Each killed node is removed from its chain, has its disk wiped, and is added again after it
  restarts. It copies the whole log while updates continue, and serves nothing until it has caught
  up.
system: {name: craq, timeout: 500ms}
nodes: 4
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail, one]}, wipe: true, interval: 2s}
  - {fault: packet, targets: {one_of: [all, one]}, delay: 10ms, jitter: 10ms, loss: 0.05, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
