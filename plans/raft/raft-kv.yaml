title: Raft does every operation of a key-value store once
description: >
  Registers, lists and counters on the replicated log, with snapshots every few entries, while nodes
  are killed and cut off and messages are lost and doubled, so that clients ask again: each key is
  linearizable, nothing is appended or counted twice, and each increment is told its own number.
system: {name: raft, timeout: 2s, snapshot_every: 50}
workload: {name: kv, keys: 6}
nemesis:
  - {fault: kill, targets: [leader, one, all], interval: 2s}
  - {fault: partition, targets: [one, leader, one-way], interval: 3s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, loss: 0.1, duplicate: 0.3, interval: 2s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
