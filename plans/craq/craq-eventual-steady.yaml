title: CRAQ's eventual reads are monotonic on each replica
description: >
  Every replica serves reads locally, however stale, but never returns an older version than it did
  before. This holds after a restart, whether or not the failure was detected. It also holds when a
  replica joins in the middle with an empty disk, before it learns that the updates it missed are
  committed.
system: {name: craq, join: middle}
nodes: 4
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: eventual, cas_ratio: 0}
nemesis:
  - {fault: kill, targets: {one_of: [one, middle, head, tail]}, at: 1s, duration: 150ms, every: 1s}
  - {fault: kill, wipe: true, targets: {one_of: [middle, head, tail]}, interval: 2s}
  - {fault: slow, targets: all, delay: 40ms, jitter: 30ms, clients: false, at: 1s, duration: 5s, every: 6s}
  # The kills often leave no tail or middle. Three attempts fit in a run, and one of them needs no role.
  - {fault: partition, targets: {one_of: [one, tail, middle]}, interval: 2500ms}
time_limit: 24s
concurrency: 12
rate: 150
thresholds: {min_ok_ops_during_faults: 0, reads_per_node: 0}
