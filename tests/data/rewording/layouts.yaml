name: layouts
seed: 5
system: {name: craq, bug: two-configs-one-epoch}
workload: {name: register, keys: 1}
nemesis:
- fault: kill
  targets: [one]
  interval: 400ms
- fault: partition
  targets: [one]
  interval: 700ms
time_limit: 3s
concurrency: 3
rate: 30.0
recovery_time: 1s
thresholds: {min_ok_ops: 1, reads_per_node: 1, min_ok_ops_during_faults: 0}
