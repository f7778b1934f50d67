title: A client connects to a server that received its request's entry only in a snapshot
system: {name: zookeeper, session_timeout: 3s, keep_log: true, snapshot_every: 1, append_batch: 1,
  append_bytes: 200, promotion_lag: 0, cached_results: 2, reorder_buffer: 2, resend_batch: 2}
workload: {name: tree, pipeline: 6, read_ratio: 0.1, syncs: 0.15, closes: 0.02, keys: 6, random_node_ratio: 0.3}
seed: 3034
nemesis:
- {fault: partition, targets: one-way, at: 1048ms, duration: 600ms, every: 1065ms}
- {fault: kill, targets: one, at: 1400ms, duration: 3ms, every: 1954ms}
- {fault: packet, targets: one, delay: 69ms, jitter: 69ms, clients: false, at: 0s, duration: 6930ms}
- {fault: packet, targets: all, duplicate: 1, duplicate_delay: 884ms, clients: true, at: 0s, duration: 6930ms}
- {fault: packet, targets: all, loss: 0.02, clients: true, at: 0s, duration: 6930ms}
time_limit: 6930ms
concurrency: 12
rate: 47
burst_on_role_change: 10
nodes: 3
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms}
