title: CRAQ nodes rejoin at the head
description: >
  Nodes are killed and rejoin at the head. Before such a node orders updates or serves reads, its
  successor sends it the latest clean versions and all dirty ones (back-propagation). Slow links
  leave several dirty versions per key.
system: {name: craq, join: head, timeout: 2s}
workload: {name: cas-register, keys: 2, read_ratio: 0.4}
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail, one]}, interval: 1500ms}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, loss: 0.05, interval: 4s}
time_limit: 22s
concurrency: 12
rate: 120
thresholds: {min_ok_ops_during_faults: 0}
