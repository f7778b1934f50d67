title: Raft's leader stickiness protects leases
description: >
  One node is partitioned from the leader and starts an election, while the third node reaches both.
  Sometimes the third node has just restarted and knows no leader. Writes are rare, so the logs are
  equal. A voter that has recently heard from a leader, or has just started, grants no vote while a
  lease may be valid.
system: {name: raft, read_mode: lease, election_timeout: 250ms, heartbeat: 120ms, timeout: 2s}
workload: {name: kv, keys: 1, kinds: [register], cas_ratio: 0, read_ratio: 0.99, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [{n1: [n2], n2: [n1]}, {n2: [n3], n3: [n2]}, {n1: [n3], n3: [n1]}]}, interval: 700ms}
  - {fault: kill, targets: follower, at: 300ms, duration: 2ms, every: 410ms}
time_limit: 24s
concurrency: 24
rate: 300
driver_options: {clock_drift: 0.04}    # two clock rates differ by up to 0.083; Raft's `drift` allows 0.1
