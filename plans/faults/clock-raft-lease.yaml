title: A Raft leader with a lease serves stale reads when its clock jumps back
description: >
  A leader serves reads locally while it holds a lease. It is partitioned from its followers, and
  its clock is set back before the lease expires. The lease then appears valid while the others
  elect a new leader, which accepts writes. Leases tolerate clock drift, but not clock jumps.
system: {name: raft, read_mode: lease}
workload: {name: kv, keys: 2, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: partition, targets: leader, at: 1s, duration: 2s, every: 5s}
  - {fault: bump-clock, targets: leader, delta: -3s, jitter: 1s, at: 1100ms, duration: 3s, every: 5s}
time_limit: 20s
concurrency: 10
rate: 150
expect: {linearizable: invalid}
driver_options: {invariants: false}    # they would stop the run at the first overlapping lease
