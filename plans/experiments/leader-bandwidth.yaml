title: A leader's link saturates before that of a chain's head
description: >
  Clients write values of 100 KB, and each node can send and receive 100 Mbit/s, or 122 values per
  second. A leader sends each value to all n - 1 followers, so it can accept only 122 / (n - 1)
  writes per second. A node of a chain sends each value once, so a chain of any length accepts 122.
workload: {name: register, read_ratio: 0, value_size: 100KB}
driver_options: {bandwidth: 100Mbit}
time_limit: 15s
concurrency: 12
rate: unlimited
matrix:
  protocol:   # With the default timeout, clients would send their waiting requests a second time.
    Raft: {system: {name: raft, timeout: 10s}, route: {writes: leader}}
    chain: {system: {name: craq, apportioned: false, timeout: 10s}}
  nodes: [3, 5, 7]
  show: {operations: write, figures: [throughput, p50]}
