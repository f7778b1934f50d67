title: CRAQ's nodes start again before anybody misses them
description: >
  Nodes are killed and back within the time that it takes to miss them, on slow disks: they go on as
  members of the same epoch, and must still have all that they said they had.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: [head, tail, one, all], interval: 350ms}
driver_options: {fsync: 5ms}
time_limit: 18s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
