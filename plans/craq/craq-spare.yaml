title: CRAQ calls in a spare for a node that it has lost
description: >
  Two chains of three and two spares. Whoever is killed stays away so long that a spare takes its
  place: it copies the log while updates go on, and is let in at the tail. Who comes back is a spare
  itself, and may be called by the other chain: then it drops the log that it has.
system: {name: craq, chains: 2, spares: 2}
nodes: 8
workload: {name: cas-register, keys: 6}
nemesis:
  - {fault: kill, targets: [head, middle, tail], at: 2s, duration: 2500ms, every: 4s}
  - {fault: kill, targets: [tail, one, head], at: 4s, duration: 2s, every: 4s}
time_limit: 26s
concurrency: 10
rate: 100
thresholds: {reads_per_node: 0}
