title: CRAQ loses its head and goes on
description: >
  The head of the chain is killed and comes back: its successor leads; what had not reached it is sent again by the clients.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: head, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
