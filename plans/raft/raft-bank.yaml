title: Bank transfers on Raft are atomic
description: >
  Transactions transfer money between accounts and read all accounts (Jepsen's bank workload), while
  leaders are killed, paused and partitioned. Every read sees the same total.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: {name: bank, accounts: 6}
nemesis:
  - {fault: kill, targets: {one_of: [leader, minority]}, interval: 2s}
  - {fault: pause, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [leader, majorities-ring, one-way]}, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
