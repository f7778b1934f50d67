title: Raft applies each key-value operation exactly once
description: >
  Registers, lists and counters are replicated with frequent snapshots. Nodes are killed and
  partitioned, and messages are lost and duplicated, so clients retry. Each key is linearizable,
  nothing is applied twice, and each increment returns a distinct value.
system: {name: raft, timeout: 2s, snapshot_every: 50}
workload: {name: kv, keys: 6}
nemesis:
  - {fault: kill, targets: {one_of: [leader, one, all]}, interval: 2s}
  - {fault: partition, targets: {one_of: [one, leader, one-way]}, interval: 3s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, loss: 0.1, duplicate: 0.3, interval: 2s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
