name: fuzz-raft-total-queue
system: {name: raft, timeout: 1469ms, snapshot_every: 3, bug: old-snapshot-taken, heartbeat: 59ms, promotion_lag: 0,
  election_timeout: 129ms}
workload: {name: total-queue, keys: 1}
seed: 1
nemesis:
- {fault: partition, targets: leader, at: 181ms, duration: 312ms, every: 407ms}
- {fault: transfer, targets: one, interval: 57ms}
- {fault: packet, targets: all, delay: 9ms, jitter: 9ms, clients: false, at: 0s, duration: 5027ms}
- {fault: packet, targets: all, duplicate: 0.3, duplicate_delay: 131ms, clients: false, at: 0s, duration: 5027ms}
time_limit: 5027ms
concurrency: 32
rate: 53
burst_on_role_change: 30
pinned_clients: {readers: 8}
nodes: 5
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms, clock_skew: 392ms, check_every: 20, latency: 291us}
