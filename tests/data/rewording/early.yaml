name: early
system: {name: raft}
workload: {name: register, keys: 1}
nemesis:
- fault: kill
  targets: [one]
  at: 9s
  duration: 1s
time_limit: 1s
concurrency: 2
rate: 20.0
recovery_time: 5s
thresholds: {min_ok_ops: 1, reads_per_node: 1, min_ok_ops_during_faults: 1}
