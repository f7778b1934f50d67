title: Raft stays linearizable through membership changes
description: >
  Nodes are removed and added one at a time, while leaders are killed and the network is
  partitioned. A new node catches up before it votes, and each change waits until the previous one
  is committed. Two disjoint majorities therefore never exist.
system: {name: raft, snapshot_every: 100, timeout: 300ms}    # give up early on a change that cannot commit
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: membership, targets: {one_of: [minority, one, leader]}, interval: 400ms}
  - {fault: partition, targets: {one_of: [majority, minority, leader]}, interval: 600ms}
  - {fault: kill, targets: {one_of: [leader, one]}, interval: 2s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # a fault in a shrunken cluster can leave no majority
driver_options: {check_every: 50}
