title: Raft recovers from disk after all nodes are killed
description: >
  All or most nodes are killed at once, and restart from their persisted term, vote and log. No
  acknowledged write is lost, and a new leader serves no reads until it knows which entries are
  committed.
system: raft
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: {one_of: [all, majority, leader]}, interval: 1s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while all nodes are down
driver_options: {fsync: 5ms, check_every: 20}
