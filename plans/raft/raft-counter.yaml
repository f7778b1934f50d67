title: Counters on Raft apply each increment exactly once
description: >
  Clients add to counters and read them (Jepsen's counter workload). Leaders are killed and
  partitioned and messages are duplicated, so clients retry. Each read lies between the sum of the
  acknowledged increments and the sum of the attempted ones.
system: {name: raft, timeout: 2s, snapshot_every: 100}
workload: jepsen:counter
nemesis:
  - {fault: kill, targets: {one_of: [leader, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [leader, one, one-way]}, interval: 4s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, duplicate: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
