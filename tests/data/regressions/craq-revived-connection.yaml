title: A manager keeps its watch if a restarted server gets a late copy of its connection request
system: {name: craq, chains: 3, timeout: 1394ms, failure_timeout: 391ms, join: head, managers: 1, spares: 1,
  lease: 223ms, heartbeat: 101ms, lease_margin: 71ms, update_entries: 1, join_lag: 0, migration_chunk: 5}
workload: {name: append, keys: 1, max_txn_length: 2, read_ratio: 0.1}
seed: 490725070
nemesis:
- fault: partition
  targets:
    one_of:
    - head
    - one-way
    - tail
    - one
    - together: [tail, one]
    - together: [head, one]
  at: 1082ms
  duration: 844ms
  every: 1377ms
- fault: kill
  trigger: {sends: rare}
  duration: 8ms
- {fault: move-shards, shards: 3, slots: 1, at: 1183ms, duration: 383ms, every: 1111ms}
- {fault: packet, targets: all, delay: 25ms, jitter: 25ms, clients: false, at: 0s, duration: 11567ms}
- fault: packet
  targets:
    together: [n1, n2, n3, n4, n5, n6, m1, z1, z2, z3]
  duplicate: 0.3
  duplicate_delay: 869ms
  clients: true
  at: 0s
  duration: 11567ms
time_limit: 11567ms
concurrency: 38
rate: 20.0
burst_on_role_change: 30
pinned_clients: {readers: 4}
nodes: 6
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms, clock_drift: 0.047, clock_skew: 4888ms, check_every: 20,
  fsync: 945us}
