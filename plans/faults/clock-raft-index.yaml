title: Raft's read-index reads do not depend on clocks
description: >
  Leaders are isolated and their clocks set back, as in clock-raft-lease. Other clocks strobe, and
  jump forward and back by up to minutes. Each read waits for a round of messages that confirms the
  leadership, and votes and entries carry terms, so no guarantee depends on time.
system: {name: raft, read_mode: index}
workload: {name: kv, keys: 2, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: partition, targets: leader, at: 1s, duration: 2s, every: 5s}
  - {fault: bump-clock, targets: leader, delta: -3s, jitter: 1s, at: 1100ms, duration: 3s, every: 5s}
  - {fault: bump-clock, targets: {one_of: [one, minority]}, interval: 2s}
  - {fault: strobe-clock, targets: {one_of: [one, all]}, interval: 3s}
time_limit: 20s
concurrency: 10
rate: 150
