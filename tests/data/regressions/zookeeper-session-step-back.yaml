title: The session of a crashed lock holder expires after the clocks step back
system: zookeeper
workload: {name: zookeeper-lock, keys: 1, min_acquires: 20, crash_probability: 0.3}
nemesis:
  - {fault: bump-clock, targets: all, delta: 10m, at: 100ms, duration: 2s}
time_limit: 20s
concurrency: 3
rate: 20
seed: 0
thresholds: {min_ok_ops: 0, min_ok_ops_during_faults: 0}
