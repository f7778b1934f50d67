title: Raft elects at most one leader per term
description: >
  Leaders are killed as soon as they are elected, timeouts are short, and links are slow and lossy.
  Elections overlap, votes split, logs diverge, and entries from several terms await a majority.
  Each term has at most one leader, which holds all committed entries.
system: {name: raft, election_timeout: 60ms, heartbeat: 20ms}
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: leader, interval: 40ms}
  - {fault: packet, targets: all, delay: 10ms, jitter: 10ms, loss: 0.3, interval: 8s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # leaders may not last long enough to commit
driver_options: {check_every: 20}
