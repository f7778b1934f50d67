title: A CRAQ node that is removed while isolated serves no stale reads
description: >
  The tail is partitioned from all other nodes, but not from its readers, and an administrator then
  removes it. The chain continues without it only after its lease has expired.
system: {name: craq, timeout: 500ms}
workload: {name: register, keys: 3, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: partition, targets: n3, at: 2s, duration: 1500ms, every: 5s}
  - {fault: membership, targets: n3, at: 2050ms, duration: 2s, every: 5s}
time_limit: 24s
concurrency: 12
rate: 300
thresholds: {min_ok_ops_during_faults: 0}
