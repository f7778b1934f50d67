name: toy
system: {name: toy}
workload: {name: register, keys: 1, round_robin_reads: true}
seed: 1
nemesis:
- fault: partition
  targets: [n1]
  at: 300ms
  duration: 1s
time_limit: 2s
concurrency: 2
rate: 20.0
nodes: 2
recovery_time: 5s
thresholds: {min_ok_ops: 10, reads_per_node: 1, min_ok_ops_during_faults: 1}
