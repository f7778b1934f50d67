title: One leader at a time, by its token, under every fault
description: >
  Clients stand for leader with ephemeral sequential znodes, and each watches only the one before its
  own. Servers are cut off, killed and paused; leaders die or stand still past their session. A leader
  stops as soon as it hears that its session has ended, no write of an older leader is accepted after
  one of a newer, and where there are candidates somebody leads soon.
system: zookeeper
workload: {name: election, writes: 3, pause_probability: 0.015, crash_probability: 0.015}
nemesis:
  - {fault: partition, targets: [leader, one, majority, one-way], at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: [one, leader], at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: [leader, one], at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 8
rate: 100
