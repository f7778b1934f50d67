title: CRAQ's bounded reads respect their bound on joining nodes
description: >
  Nodes are killed, are detected as failed, and rejoin in the middle of the chain. The updates that
  such a node missed were committed before it joined, so it cannot tell how stale its previous value
  is.
system: {name: craq, join: middle}
nodes: 4
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: bounded, bound: 100ms}
nemesis:
  - {fault: kill, targets: {one_of: [middle, one, head, tail]}, at: 1s, duration: 1s, every: 2500ms}
  - {fault: slow, targets: all, delay: 50ms, jitter: 20ms, clients: false, at: 500ms, duration: 9s, every: 10s}
time_limit: 30s    # few compare-and-sets succeed, and a verdict needs ten
concurrency: 16
rate: 200
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
