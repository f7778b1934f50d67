title: Clients without a session do not keep the servers overloaded if sessions are short
system:
  name: zookeeper
  keep_log: true
  session_timeout: 262ms
  election_timeout: 184ms
  heartbeat: 65ms
  timeout: 331ms
  snapshot_every: 2
  append_batch: 1
nodes: 2
workload: {name: register, keys: 1, read_mode: sync, read_ratio: 0.1}
nemesis:
  - {fault: partition, targets: leader, at: 886ms, duration: 444ms, every: 672ms}
  - {fault: packet, targets: all, delay: 11ms, jitter: 11ms, clients: false, at: 0s, duration: 4s}
time_limit: 4s
concurrency: 30
rate: 33
burst_on_role_change: 30
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}
driver_options: {latency: 283us, fsync: 2095us}
