title: Raft elects one leader a term
description: >
  Leaders are killed as soon as they lead, over slow and lossy links, with short timers: elections
  overlap, votes are split, logs differ, and entries of several terms wait for a majority. There is
  one leader a term, and it has all that was committed.
system: {name: raft, election_timeout: 60ms, heartbeat: 20ms}
nodes: 5
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: leader, interval: 40ms}
  - {fault: packet, targets: all, delay: 10ms, jitter: 10ms, loss: 0.3, interval: 8s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # there is no leader for long enough at times
driver_options: {check_every: 20}
