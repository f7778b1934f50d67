title: Raft ignores a paused leader that resumes in an old term
description: >
  Leaders are paused for longer than an election takes, and links are slow. A leader resumes with
  entries from its old term, unaware that it was replaced. Its messages must have no effect.
system: {name: raft, election_timeout: 100ms, heartbeat: 30ms}
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: pause, targets: leader, interval: 400ms}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, interval: 6s}
time_limit: 24s
concurrency: 10
rate: 100
