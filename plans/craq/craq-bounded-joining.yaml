title: Bounded reads hold their bound at nodes that join
description: >
  Nodes are killed, missed, and take their place in the middle of the chain again. What such a node
  lacked was committed before it came, so that it knows nothing of how old the value before it is.
system: {name: craq, join: middle}
nodes: 4
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: bounded, bound: 100ms}
nemesis:
  - {fault: kill, targets: [middle, one, head, tail], at: 1s, duration: 1s, every: 2500ms}
  - {fault: slow, targets: all, delay: 50ms, jitter: 20ms, clients: false, at: 500ms, duration: 9s, every: 10s}
time_limit: 20s
concurrency: 16
rate: 200
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
