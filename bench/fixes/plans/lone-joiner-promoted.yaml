name: fuzz-shard-storm
system: {name: craq, managers: 1, ensemble: 0, lease: 996ms, bug: lone-joiner-promoted, chains: 2, spares: 1,
  timeout: 1s, join: middle, session_timeout: 2001ms, heartbeat: 143ms, failure_timeout: 351ms, lease_margin: 87ms}
workload: {name: cas-register, keys: 1}
seed: 1
nemesis:
- fault: partition
  targets:
    one_of:
    - one
    - one-way
    - head
    - tail
    - together: [tail, one]
    - together: [head, one]
  at: 3290ms
  duration: 2303ms
  every: 3060ms
- fault: kill
  trigger: {persists: rare}
  duration: 20ms
- fault: fill-disk
  targets:
    one_of: [head, tail, majority]
  at: 3292ms
  duration: 327ms
  every: 3629ms
- {fault: packet, targets: all, delay: 131ms, jitter: 131ms, clients: false, at: 0s, duration: 21972ms}
time_limit: 21972ms
concurrency: 30
rate: 12
burst_on_role_change: 30
pinned_clients: {readers: 4}
nodes: 5
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms, clock_skew: 674ms, check_every: 20, latency: 349us}
