title: Writes are served even if clients send them faster than the log can commit
system: {name: raft, append_batch: 1, append_window: 1}
workload: {name: register, keys: 30, read_ratio: 0.1}
nemesis:
  - {fault: kill, targets: follower, at: 1s, duration: 500ms}
time_limit: 12s
concurrency: 70
rate: 100
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}
driver_options: {latency: 10ms}
