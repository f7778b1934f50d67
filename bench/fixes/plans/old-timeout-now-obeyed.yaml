name: fuzz-raft-kv
system: {name: raft, timeout: 300ms, snapshot_every: 3, bug: old-timeout-now-obeyed, election_timeout: 208ms,
  heartbeat: 146ms}
workload: {name: kv, keys: 2}
seed: 10
nemesis:
- fault: partition
  targets:
    one_of: [one-way, leader, one]
  at: 878ms
  duration: 332ms
  every: 558ms
- {fault: kill, targets: one, at: 1293ms, duration: 48ms, every: 822ms}
- {fault: transfer, targets: one, at: 966ms, every: 484ms}
- {fault: packet, targets: all, delay: 27ms, jitter: 27ms, clients: false, at: 0s, duration: 3219ms}
- {fault: packet, targets: all, duplicate: 0.3, duplicate_delay: 1320ms, clients: false, at: 0s, duration: 3219ms}
time_limit: 3219ms
concurrency: 30
rate: 61
burst_on_role_change: 10
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms, clock_drift: 0.047, clock_skew: 1253ms, check_every: 20}
