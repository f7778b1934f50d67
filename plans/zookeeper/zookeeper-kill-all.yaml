title: The ZooKeeper-like service comes back from its disks
description: >
  All servers are killed at once, or most of them, and start again from what they had persisted:
  term, vote and log. Nothing acknowledged is lost. Reads are synced.
system: zookeeper
workload: {name: cas-register, keys: 5, read_mode: sync}
nemesis:
  - {fault: kill, targets: [all, majority], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # while all are dead nobody answers
