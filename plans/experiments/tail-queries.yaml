title: The more often a key is written, the more of CRAQ's reads must ask the tail
description: >
  A replica answers a read by itself unless the key is dirty, which it is from a write's arrival
  until the tail's acknowledgment. The clients read from all five replicas, so even with a key that
  is always dirty, the fifth of the reads that go to the tail need no query.
system: craq
nodes: 5
workload: {name: register, writes_per_key: unlimited}
time_limit: 10s
rate: 300
concurrency: 30
driver_options: {latency: 5ms, jitter: 0, fsync: 0}
matrix:
  workload.keys: [1, 10, 100]
  workload.read_ratio: [0.5, 0.75, 0.9, 0.99]
  show: {operations: read, figures: [asked-tail, p50]}
