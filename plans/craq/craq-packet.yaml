title: CRAQ tolerates lost, duplicated and reordered messages
description: >
  Requests arrive twice, late or not at all. Each has a sequence number, and the chain replicates
  its responses, so no request is applied twice.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: packet, targets: all, loss: 0.1, duplicate: 0.5, reorder: 0.3, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
