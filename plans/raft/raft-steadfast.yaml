title: Raft's voters stand by a leader that they hear
description: >
  One node and the leader no longer hear one another, while the third hears both. The one stands for
  election; now and then the third has just started again, and knows nobody. There are few writes,
  so that logs are equal. A voter that hears of a leader, or has just started, votes for no other as
  long as a lease may run.
system: {name: raft, read_mode: lease, election_timeout: 250ms, heartbeat: 120ms, timeout: 2s}
workload: {name: kv, keys: 1, kinds: [register], cas_ratio: 0, read_ratio: 0.99, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: [{n1: [n2], n2: [n1]}, {n2: [n3], n3: [n2]}, {n1: [n3], n3: [n1]}], interval: 700ms}
  - {fault: kill, targets: follower, at: 300ms, duration: 2ms, every: 410ms}
time_limit: 24s
concurrency: 24
rate: 300
driver_options: {clock_drift: 0.04}    # of two clocks up to 0.083 apart; the store's `drift` is 0.1
