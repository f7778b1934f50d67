title: Reads that ask a majority do not trust clocks
description: >
  Leaders are cut off and set back as in clock-raft-lease; clocks of others jump by up to minutes,
  forward and back, and strobe. But each read waits for a round of messages that shows that the
  leader still leads, and votes and entries have terms: nothing that is promised hangs on a time.
system: {name: raft, read_mode: index}
workload: {name: kv, keys: 2, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: partition, targets: leader, at: 1s, duration: 2s, every: 5s}
  - {fault: bump-clock, targets: leader, delta: -3s, jitter: 1s, at: 1100ms, duration: 3s, every: 5s}
  - {fault: bump-clock, targets: [one, minority], interval: 2s}
  - {fault: strobe-clock, targets: [one, all], interval: 3s}
time_limit: 20s
concurrency: 10
rate: 150
