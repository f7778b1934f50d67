title: Raft's lease reads are linearizable
description: >
  The leader serves reads without a round of messages while it holds its lease. Leaders are paused
  and isolated, links are slow or cut in one direction, and nodes are killed and restart
  immediately. No leader is elected while another's lease may still be valid.
system: {name: raft, read_mode: lease, timeout: 2s}
nodes: 5
workload: {name: kv, keys: 3, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [one-way, leader, one]}, interval: 1500ms}
  - {fault: kill, targets: {one_of: [one, minority]}, at: 500ms, duration: 5ms, every: 500ms}
  - {fault: pause, targets: leader, interval: 2s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, interval: 3s}
time_limit: 24s
concurrency: 12
rate: 150
thresholds: {min_ok_ops_during_faults: 0}    # overlapping faults can leave no majority
driver_options: {clock_drift: 0.04}    # two clock rates differ by up to 0.083; Raft's `drift` allows 0.1
