title: Heads die between the phases of a transaction, with what their own chain has not heard
description: >
  A head is cut off from its own chain, not from other heads, and dies a moment later: what it has
  written down in that moment is lost. So it must not have told anybody else of it.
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
