title: Key ranges move between CRAQ chains under load
description: >
  Key ranges move back and forth between two chains while clients read, write and compare-and-set.
  No update is lost or applied twice, and the previous owner of a key serves no stale reads.
system: {name: craq, chains: 2}
nodes: 6
workload: {name: cas-register, keys: 12}
nemesis:
  - {fault: move-shards, slots: 16, interval: 300ms}
  - {fault: packet, targets: {one_of: [all, head, tail]}, delay: 10ms, jitter: 10ms, loss: 0.05, duplicate: 0.1, interval: 2s}
time_limit: 20s
concurrency: 12
rate: 120
