title: Raft's members come and go
description: >
  Nodes are removed and added again, one at a time, while leaders are killed and sides cut off from
  one another. A node that is added catches up before it votes, and each change waits until the one
  before is committed: so no two sides ever have a majority each.
system: {name: raft, snapshot_every: 100, timeout: 300ms}    # a change that nobody can commit is soon given up
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: membership, targets: [minority, one, leader], interval: 400ms}
  - {fault: partition, targets: [majority, minority, leader], interval: 600ms}
  - {fault: kill, targets: [leader, one], interval: 2s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # with few members left and a fault there is no majority at times
driver_options: {check_every: 50}
