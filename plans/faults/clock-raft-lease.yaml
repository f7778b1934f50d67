title: "A leader's lease trusts its clock: set back, it answers for too long"
description: >
  A leader answers reads at once under its lease. It is cut off from its followers, and while the
  lease still runs its clock is set back: by that clock the lease goes on, while the others elect a
  leader that takes writes. A lease allows for clocks of other speeds, not for clocks that jump.
system: {name: raft, read_mode: lease}
workload: {name: kv, keys: 2, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: partition, targets: leader, at: 1s, duration: 2s, every: 5s}
  - {fault: bump-clock, targets: leader, delta: -3s, jitter: 1s, at: 1100ms, duration: 3s, every: 5s}
time_limit: 20s
concurrency: 10
rate: 150
expect: {linearizable: invalid}
