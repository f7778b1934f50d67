title: Chain replication forwards reads from every node to the tail
description: >
  Clients send reads to every node, which forwards them to the tail. Links are slow and nodes are
  killed, so the head and the middle hold updates that the tail has not yet received.
system: {name: craq, apportioned: false}
workload: {name: cas-register, keys: 5, round_robin_reads: true}
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail]}, interval: 4s}
  - {fault: packet, targets: {one_of: [head, middle, tail]}, delay: 30ms, jitter: 20ms, clients: false, interval: 3s}
time_limit: 18s
concurrency: 10
rate: 100
