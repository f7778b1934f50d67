title: Counters on Raft count all that was added, and nothing twice
description: >
  Clients add amounts and read the sums (Jepsen's counter), while leaders are killed and cut off and
  messages are doubled, so that clients ask again: no read is below what had been added for certain,
  nor above what may have been.
system: {name: raft, timeout: 2s, snapshot_every: 100}
workload: jepsen:counter
nemesis:
  - {fault: kill, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [leader, one, one-way], interval: 4s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, duplicate: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
