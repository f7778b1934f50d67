title: A Raft leader gives up its lease when it transfers leadership
description: >
  Leaders are repeatedly removed, and transfer the leadership over slow links. Once a leader has
  started the transfer, it serves no more reads under its lease.
system: {name: raft, read_mode: lease, heartbeat: 100ms, timeout: 1s}
nodes: 5
workload: {name: kv, keys: 2, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: membership, targets: leader, interval: 300ms}
  - {fault: packet, targets: leader, delay: 20ms, jitter: 20ms, interval: 2s}
time_limit: 24s
concurrency: 20
rate: 300
driver_options: {clock_drift: 0.04}    # two clock rates differ by up to 0.083; Raft's `drift` allows 0.1
