title: A CRAQ node loses its disk, and comes in again
description: >
  Nodes are killed; each is taken out of its chain before it loses its disk, and added again, with
  nothing, when it is back. It copies the whole log while updates go on, and serves nothing before.
system: {name: craq, timeout: 500ms}
nodes: 4
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: [head, middle, tail, one], wipe: true, interval: 2s}
  - {fault: packet, targets: [all, one], delay: 10ms, jitter: 10ms, loss: 0.05, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
