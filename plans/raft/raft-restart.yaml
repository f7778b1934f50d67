title: Raft nodes restart in the middle of an election
description: >
  Leaders are killed, and message delays are close to the election timeout, so several candidates
  run at once. Meanwhile other nodes restart. They receive vote requests before and after the
  restart, and know only their persisted state. Each votes for at most one candidate per term.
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
thresholds: {min_ok_ops_during_faults: 0}    # leaders may not last long enough to commit
driver_options: {check_every: 20, fsync: 8ms}
