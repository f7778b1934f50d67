title: CRAQ survives the loss of its tail
description: >
  The tail is killed and restarted. Its predecessor commits all updates that it holds, and responds
  to the waiting clients.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: tail, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
