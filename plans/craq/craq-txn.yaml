title: CRAQ's single-chain transactions are strict serializable
description: >
  Transactions read and append to several keys, each as one log entry (CRAQ, section 2.4.1). Any
  replica serves single-key reads in between. Nodes are killed, paused and partitioned.
system: {name: craq, timeout: 2s}
nodes: 3
workload: {name: append, keys: 8}
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 2500ms}
  - {fault: pause, targets: {one_of: [head, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, one-way, majority, head]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
