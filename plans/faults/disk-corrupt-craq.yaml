title: A CRAQ replica with a corrupt record rejoins with an empty disk
description: >
  Like disk-corrupt, but for CRAQ. The replica is removed from its chain and its disk is wiped. It
  copies the whole log before it serves anything.
system: craq
nodes: 4
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: corrupt, targets: {one_of: [head, middle, tail, one]}, interval: 2s}
  - {fault: packet, targets: {one_of: [all, one]}, delay: 10ms, jitter: 10ms, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
