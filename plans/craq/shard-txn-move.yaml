title: CRAQ's cross-chain transactions stay correct while shards move
description: >
  Transactions read and append to keys in two chains, with two-phase commit between the heads. Key
  ranges move at the same time. A key that a transaction has locked moves only after the transaction
  is decided.
system: {name: craq, chains: 2}
nodes: 6
workload: {name: append, keys: 12}
nemesis:
  - {fault: move-shards, slots: 16, interval: 400ms}
  - {fault: packet, targets: {one_of: [all, head, tail]}, delay: 15ms, jitter: 10ms, loss: 0.05, duplicate: 0.1, interval: 2s}
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 3s}
time_limit: 20s
concurrency: 12
rate: 100
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
