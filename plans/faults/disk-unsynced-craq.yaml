title: CRAQ loses no acknowledged writes in a power failure
description: >
  Like disk-unsynced, but for a CRAQ chain, its log and its managers' coordination service.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: all, delay: 20ms, at: 500ms, duration: 18s}
  - {fault: lose-unsynced, targets: {one_of: [all, majority]}, at: 1s, duration: 200ms, every: 1s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
