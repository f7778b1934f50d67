title: A counter by version loses nothing and counts nothing twice, under every fault
description: >
  An increment reads the counter and writes one more, on the condition that the version is still
  the one it read; else it does both again. Servers are cut off, killed and paused. Every
  increment that was answered made a value of its own, and each value is accounted for; one
  without an answer may have happened, or not.
system: zookeeper
workload: {name: counter, keys: 2, session: 2s}
nemesis:
  - {fault: partition, targets: [one, majority, one-way, leader], at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: [leader, one], at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: [one, leader], at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 90
