title: CRAQ's manager grants no lease to a replica that it is removing
description: >
  A replica is partitioned from the other replicas, but not from the managers, whose links to the
  ensemble are slow. While the new layout is being written, the replica also loses the managers, but
  keeps its clients. If its lease had been renewed in the meantime, it would serve stale reads.
system: {name: craq, session_timeout: 3s}
workload: {name: register, keys: 2, round_robin_reads: true}
nemesis:
  - {fault: slow, links: [[m1, z1], [m1, z2], [m1, z3], [m2, z1], [m2, z2], [m2, z3]], delay: 80ms, jitter: 20ms, at: 1500ms, duration: 3s, every: 6s}
  - {fault: partition, targets: {n1: [n3], n2: [n3], n3: [n1, n2]}, at: 2s, duration: 3s, every: 6s}
  - {fault: partition, targets: n3, at: 3350ms, duration: 1500ms, every: 6s}
time_limit: 20s
concurrency: 12
rate: 150
thresholds: {min_ok_ops_during_faults: 0}
