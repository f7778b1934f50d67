title: A chain comes back from power cuts with all that it acknowledged
description: >
  The same as disk-unsynced, for a chain, its managers' service and its log.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: all, delay: 20ms, at: 500ms, duration: 18s}
  - {fault: lose-unsynced, targets: [all, majority], at: 1s, duration: 200ms, every: 1s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
