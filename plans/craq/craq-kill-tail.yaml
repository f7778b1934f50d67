title: CRAQ loses its tail and goes on
description: >
  The tail of the chain is killed and comes back: its predecessor takes all it has as committed and answers the clients that wait.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: tail, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
