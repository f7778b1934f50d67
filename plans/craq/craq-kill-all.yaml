title: CRAQ comes back from its disks
description: >
  All nodes of the chain are killed at once, or most of them, and start again from what they had
  persisted. A chain that answers before it has written anything down loses acknowledged writes
  here, and nowhere else.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: [all, majority], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # while all are dead nobody answers
