title: CRAQ recovers from disk after all nodes are killed
description: >
  All or most nodes are killed at once, and restart from their persisted state. Only this kind of
  fault exposes a chain that acknowledges writes before it persists them.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: {one_of: [all, majority]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while all nodes are down
