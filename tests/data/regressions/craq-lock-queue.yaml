title: A head recovers from a backlog of transactions whose clients have given up
system: {name: craq, chains: 2, managers: 1, ensemble: 0}
nodes: 6
workload: {name: comments, keys: 1}
nemesis:
  - {fault: packet, targets: all, delay: 100ms, at: 2s, duration: 4s}
time_limit: 7s
concurrency: 100
rate: 16
seed: 1
driver_options: {latency: 10ms, jitter: 10ms}
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}
