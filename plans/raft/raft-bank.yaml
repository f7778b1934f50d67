title: Money that Raft moves is never seen half way
description: >
  Transfers between accounts and reads of all of them, each one transaction (Jepsen's bank), while
  leaders are killed, paused and cut off: every read has the same total.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: {name: bank, accounts: 6}
nemesis:
  - {fault: kill, targets: [leader, minority], interval: 2s}
  - {fault: pause, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [leader, majorities-ring, one-way], interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
