title: Raft leaves its log's beginning out
description: >
  A snapshot takes the place of the log every few entries. Nodes that were down or cut off for
  longer are sent one, over links that lose and reorder its parts; all start again from theirs.
system: {name: raft, snapshot_every: 20}
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: [one, leader, all], interval: 2s}
  - {fault: partition, targets: [one, leader], interval: 3s}
  - {fault: packet, targets: all, loss: 0.1, duplicate: 0.3, reorder: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
