name: fuzz-craq-eventual-steady
system: {name: craq, join: middle, bug: first-lease-evicts-all}
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: eventual, cas_ratio: 0}
seed: 20
nemesis:
- fault: kill
  targets:
    one_of: [one, middle, head, tail]
  at: 1s
  duration: 150ms
  every: 1s
- fault: kill
  wipe: true
  targets:
    one_of: [middle, head, tail]
  interval: 2s
- {fault: slow, targets: all, delay: 40ms, jitter: 30ms, clients: false, at: 1s, duration: 5s, every: 6s}
- fault: partition
  targets:
    one_of: [one, tail, middle]
  interval: 2500ms
time_limit: 24s
concurrency: 12
rate: 17
nodes: 4
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0, all_faults_applied: false}
driver_options: {max_events: 15000, reseed: 25ms}
