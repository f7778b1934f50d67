title: Transactions over several chains are strict serializable
description: >
  Three chains of two. A transaction whose keys are in several of them is carried out by two-phase
  commit between their heads. Heads are killed between the phases, nodes cut off and paused; what
  was begun is ended by whoever comes after.
system: {name: craq, chains: 3, timeout: 3s}
nodes: 6
workload: {name: append, keys: 8}
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 2500ms}
  - {fault: pause, targets: [head, one], interval: 3s}
  - {fault: partition, targets: [one, one-way, majority, head], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
