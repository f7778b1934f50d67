title: Nodes of CRAQ join in the middle
description: >
  Nodes are killed, and paused for so long that they are missed, and take their place in the middle of
  the chain again. Such a node passes on and answers nothing before it has all that its predecessor
  had, so that its successor lacks nothing that it can give it.
system: {name: craq, join: middle, timeout: 2s}
nodes: 4
workload: {name: cas-register, keys: 2, read_ratio: 0.4}
nemesis:
  - {fault: kill, targets: [head, middle, tail, one], interval: 1500ms}
  - {fault: pause, targets: [head, middle, tail], interval: 2s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, loss: 0.05, interval: 4s}
time_limit: 22s
concurrency: 12
rate: 120
thresholds: {min_ok_ops_during_faults: 0}
