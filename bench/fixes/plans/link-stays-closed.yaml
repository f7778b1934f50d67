name: fuzz-craq-kill-slow
system: {name: craq, managers: 1, ensemble: 0, bug: link-stays-closed, timeout: 3s, chains: 2, failure_timeout: 394ms,
  join: head, session_timeout: 563ms, lease: 255ms, heartbeat: 107ms, lease_margin: 61ms}
workload: {name: cas-register, keys: 1}
seed: 4
nemesis:
- {fault: partition, targets: one-way, at: 1181ms, duration: 757ms, every: 1620ms}
- fault: kill
  trigger: {receives: rare}
  duration: 8ms
- {fault: membership, targets: head, min_members: 2, at: 1503ms, duration: 975ms, every: 1724ms}
- {fault: packet, targets: all, delay: 78ms, jitter: 78ms, clients: true, at: 0s, duration: 15152ms}
- fault: packet
  targets:
    together: [n1, n2, n3, m1]
  duplicate: 1
  duplicate_delay: 724ms
  clients: true
  at: 0s
  duration: 15152ms
time_limit: 15152ms
concurrency: 64
rate: 8
burst_on_role_change: 30
pinned_clients: {readers: 8}
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms, clock_drift: 0.047, clock_skew: 287ms, check_every: 20,
  resume_order: timers-first, latency: 1303us, fsync: 100us}
