title: CRAQ loses its middle and goes on
description: >
  The middle of the chain is killed and comes back: its neighbours join hands, and the predecessor sends what was missed before anything new.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: middle, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
