title: A Raft leader that hands over gives up its lease
description: >
  Leaders are removed, again and again, and tell another to lead, over slow links: as soon as they
  have, they answer nothing more under their lease.
system: {name: raft, read_mode: lease, heartbeat: 100ms, timeout: 1s}
nodes: 5
workload: {name: kv, keys: 2, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: membership, targets: leader, interval: 300ms}
  - {fault: packet, targets: leader, delay: 20ms, jitter: 20ms, interval: 2s}
time_limit: 24s
concurrency: 20
rate: 300
driver_options: {clock_drift: 0.04}    # of two clocks up to 0.083 apart; the store's `drift` is 0.1
