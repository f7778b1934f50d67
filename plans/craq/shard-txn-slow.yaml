title: CRAQ's cross-chain transactions stay atomic over slow links
description: >
  Slow links keep many transactions between their two phases, while other clients read and write the
  same keys at every replica. Heads are killed between the phases.
system: {name: craq, chains: 3, timeout: 3s}
nodes: 6
workload: {name: append, keys: 6, max_txn_length: 2}
nemesis:
  - {fault: slow, targets: {one_of: [minority, one, head]}, delay: 40ms, jitter: 30ms, clients: false, interval: 3s}
  - {fault: kill, targets: {one_of: [head, one]}, interval: 2500ms}
time_limit: 24s
concurrency: 16
rate: 150
thresholds: {min_ok_ops_during_faults: 0}
