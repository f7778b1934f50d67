title: A manager of CRAQ that is started again waits for the leases that it may have granted
description: >
  One manager, which keeps the layout on its own disk, is killed and started again while a replica is
  cut off from all others. It does not know what it granted, so it begins no chain without that
  replica, whose clients still ask it, before a whole lease is over.
system: {name: craq, managers: 1, ensemble: 0, lease: 1500ms}
workload: {name: register, keys: 2, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: [tail, middle, head], at: 1900ms, duration: 3s, every: 6s}
  - {fault: kill, targets: manager, at: 2s, duration: 200ms, every: 6s}
time_limit: 20s
concurrency: 12
rate: 100
