title: CRAQ nodes restart before their failure is detected
description: >
  Nodes with slow disks are killed and restart within the failure timeout. They remain members of
  the same epoch, so they must still have every update that they acknowledged.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one, all]}, interval: 350ms}
driver_options: {fsync: 5ms}
time_limit: 18s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
