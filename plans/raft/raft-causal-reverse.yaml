title: No read on Raft sees a later write but misses an earlier one
description: >
  Values are written to one of two lists per key, and both lists are read atomically (Jepsen's
  causal-reverse workload). Leaders are killed, paused and partitioned. A read that sees a value
  also sees all values that were written before it.
system: {name: raft, timeout: 2s, snapshot_every: 100}
nodes: 5
workload: causal-reverse
nemesis:
  - {fault: kill, targets: {one_of: [leader, minority]}, interval: 2s}
  - {fault: pause, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [leader, majorities-ring, one-way]}, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
