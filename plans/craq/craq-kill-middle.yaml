title: CRAQ survives the loss of a middle node
description: >
  The middle node is killed and restarted. Its neighbors connect to each other, and the predecessor
  resends the missed updates before any new ones.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: middle, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
