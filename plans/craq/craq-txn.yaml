title: CRAQ carries out transactions of one chain whole, and in one order
description: >
  Reads and appends over several keys, each transaction one entry of the log (CRAQ, section 2.4.1),
  and reads of single keys at any replica between them. Nodes are killed, paused and cut off: strict
  serializable.
system: {name: craq, timeout: 2s}
nodes: 3
workload: {name: append, keys: 8}
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 2500ms}
  - {fault: pause, targets: [head, one], interval: 3s}
  - {fault: partition, targets: [one, one-way, majority, head], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
