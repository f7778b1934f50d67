title: Leader election with fencing tokens is safe under faults
description: >
  Candidates create ephemeral sequential znodes, and each watches only its predecessor. Servers are
  partitioned, killed and paused. Leaders crash or pause beyond their session timeout. A leader
  stops when it learns that its session has ended, no write from an older leader is accepted after
  one from a newer leader, and a waiting candidate is elected promptly.
system: zookeeper
workload: {name: zookeeper-election, writes: 3, pause_probability: 0.015, crash_probability: 0.015}
nemesis:
  - {fault: partition, targets: {one_of: [leader, one, majority, one-way]}, at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: {one_of: [one, leader]}, at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: {one_of: [leader, one]}, at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 8
rate: 100
