title: CRAQ nodes rejoin in the middle of the chain
description: >
  Nodes are killed, or paused until they are detected as failed, and then rejoin in the middle. Such
  a node forwards and serves nothing until it has its predecessor's full state, so that it can
  supply every update that its successor needs.
system: {name: craq, join: middle, timeout: 2s}
nodes: 4
workload: {name: cas-register, keys: 2, read_ratio: 0.4}
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail, one]}, interval: 1500ms}
  - {fault: pause, targets: {one_of: [head, middle, tail]}, interval: 2s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, loss: 0.05, interval: 4s}
time_limit: 22s
concurrency: 12
rate: 120
thresholds: {min_ok_ops_during_faults: 0}
