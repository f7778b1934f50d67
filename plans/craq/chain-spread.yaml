title: A chain whose reads are asked of every node answers them at its tail
description: >
  Plain chain replication. Reads come to every node, and each sends them on to the tail; links are
  slow and nodes are killed, so that the head and the middle know of updates that the tail does not.
system: {name: craq, apportioned: false}
workload: {name: cas-register, keys: 5, round_robin_reads: true}
nemesis:
  - {fault: kill, targets: [head, middle, tail], interval: 4s}
  - {fault: packet, targets: [head, middle, tail], delay: 30ms, jitter: 20ms, clients: false, interval: 3s}
time_limit: 18s
concurrency: 10
rate: 100
