title: A chain's clients when it has lost its tail, in message delays
description: >
  Chain Replication, section 4: what follows once the master has decided, where every message takes
  one delay (1 ms) and nothing else takes time. All clients write, so that updates are under way.
system: {name: craq, apportioned: false, managers: 1, ensemble: 0}
workload: {name: register, keys: 20, read_ratio: 0.2}
nemesis:
  - {fault: kill, targets: tail, at: 4s, duration: 6s}
time_limit: 12s
concurrency: 20
rate: 400
driver_options: {latency: 1ms, jitter: 0, fsync: 0}
