title: Raft comes back from its disks
description: >
  All nodes are killed at once, or most of them, and start again from what they had persisted: term,
  vote and log. Nothing acknowledged is lost, and no new leader answers a read before it knows that.
system: raft
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: [all, majority, leader], interval: 1s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # while all are dead nobody answers
driver_options: {fsync: 5ms, check_every: 20}
