title: Raft loses no acknowledged writes in a power failure
description: >
  All or most nodes are killed at once and lose their unsynced data, which models a power failure.
  Syncs are slow, so one is always in progress. A node that acknowledged writes before syncing them
  would lose them here. In a live run, a plain kill would not expose this, because the data stays in
  the page cache.
system: raft
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: slow-disk, targets: all, delay: 20ms, at: 500ms, duration: 18s}
  - {fault: lose-unsynced, targets: {one_of: [all, majority]}, at: 1s, duration: 200ms, every: 1s}
time_limit: 20s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while all nodes are down
