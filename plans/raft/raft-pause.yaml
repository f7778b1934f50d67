title: Raft's leaders stand still, and come back
description: >
  Leaders are paused for longer than an election takes, over links that delay: they come back with
  entries of their own term and no idea that it is over, and what they say then must count for nothing.
system: {name: raft, election_timeout: 100ms, heartbeat: 30ms}
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: pause, targets: leader, interval: 400ms}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, interval: 6s}
time_limit: 24s
concurrency: 10
rate: 100
