title: CRAQ serves no stale reads from any node while shards move
description: >
  Clients read each key from every node of three chains in turn, while keys move between the chains.
  A replica does not serve a key that it still stores but its chain no longer owns.
system: {name: craq, chains: 3}
nodes: 9
workload: {name: register, keys: 8, round_robin_reads: true, read_ratio: 0.7}
nemesis:
  - {fault: move-shards, shards: 3, slots: 16, interval: 250ms}
  - {fault: packet, targets: {one_of: [middle, tail, head]}, delay: 40ms, jitter: 30ms, interval: 1500ms}
time_limit: 20s
concurrency: 15
rate: 250
