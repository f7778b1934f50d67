title: Ranges of keys move between chains under load
description: >
  Two chains share the keys. Ranges of them are moved from one to the other and back while clients
  read, write and compare-and-set: no update is lost, none is done twice, and nobody reads at the old
  place what is newer at the new one.
system: {name: craq, chains: 2}
nodes: 6
workload: {name: cas-register, keys: 12}
nemesis:
  - {fault: move-shards, slots: 16, interval: 300ms}
  - {fault: packet, targets: [all, head, tail], delay: 10ms, jitter: 10ms, loss: 0.05, duplicate: 0.1, interval: 2s}
time_limit: 20s
concurrency: 12
rate: 120
