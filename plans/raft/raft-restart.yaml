title: Raft nodes restart in the middle of an election
description: >
  Leaders are killed, messages take about as long as an election's patience, so that several nodes
  stand at once, and others are killed and started again meanwhile: they are asked for a vote before
  and after, and know only what they had written down. Each votes for one candidate a term.
system: {name: raft, election_timeout: 150ms, heartbeat: 50ms}
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: one, at: 500ms, duration: 5ms, every: 100ms}
  - {fault: kill, targets: leader, at: 700ms, duration: 400ms, every: 1s}
  - {fault: packet, targets: all, delay: 60ms, jitter: 60ms, at: 1s, duration: 4s, every: 5s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # there is no leader for long enough at times
driver_options: {check_every: 20, fsync: 8ms}
