title: Reads go round all nodes of the chains while keys move
description: >
  Every node of three chains is asked for every key in turn, and keys move from chain to chain: a replica
  that still holds a key from when it was its chain's does not answer for it.
system: {name: craq, chains: 3}
nodes: 9
workload: {name: register, keys: 8, round_robin_reads: true, read_ratio: 0.7}
nemesis:
  - {fault: move-shards, shards: 3, slots: 16, interval: 250ms}
  - {fault: packet, targets: [middle, tail, head], delay: 40ms, jitter: 30ms, interval: 1500ms}
time_limit: 20s
concurrency: 15
rate: 250
