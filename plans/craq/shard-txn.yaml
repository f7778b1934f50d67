title: CRAQ's cross-chain transactions are strict serializable
description: >
  There are three chains of two nodes. A transaction that spans several chains uses two-phase commit
  between their heads. Heads are killed between the phases, and nodes are partitioned and paused. A
  new head completes the transactions that its predecessor began.
system: {name: craq, chains: 3, timeout: 3s}
nodes: 6
workload: {name: append, keys: 8}
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [head, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, one-way, majority, head]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
