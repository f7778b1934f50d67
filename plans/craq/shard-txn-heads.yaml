title: CRAQ transactions survive heads that die with unreplicated state
description: >
  A head is partitioned from its own chain, but not from the other heads, and is killed shortly
  afterwards. The transaction state that it logged in between is lost, so it must not have revealed
  that state to any other node.
system: {name: craq, chains: 3, timeout: 3s}
nodes: 6
workload: {name: append, keys: 9, max_txn_length: 3}
nemesis:
  - {fault: slow, targets: all, delay: 20ms, jitter: 10ms, clients: false, at: 1s, duration: 18s, every: 30s}
  - {fault: partition, targets: {n2: [n1]}, at: 3s, duration: 1500ms, every: 4s}
  - {fault: kill, targets: n1, at: 3100ms, duration: 2s, every: 4s}
time_limit: 20s
concurrency: 16
rate: 150
thresholds: {min_ok_ops_during_faults: 0}
