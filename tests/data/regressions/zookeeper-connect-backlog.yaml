title: Clients connect even if together they retry faster than the log can commit
system: {name: zookeeper, append_batch: 1, append_window: 1}
workload: {name: register, keys: 1, read_mode: sync, round_robin_reads: true}
nemesis:
  - {fault: kill, targets: all, at: 0s, duration: 2s}
time_limit: 3s
concurrency: 30
rate: 60
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}
driver_options: {latency: 10ms}
