title: Lock holders that crash on purpose do not count as a stalled cluster
system: {name: zookeeper, election_timeout: 150ms}
workload: {name: zookeeper-lock, keys: 1, min_acquires: 20, parts: 3, writes: 1, repair: true, crash_probability: 0.5}
time_limit: 25s
concurrency: 3
rate: 20
seed: 0
thresholds: {min_ok_ops: 0}
expect: {liveness: valid}
