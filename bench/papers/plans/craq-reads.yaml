title: Reads are answered by every replica of CRAQ, and by the tail of a plain chain
description: >
  Reads are asked of every node in turn, a tenth of the operations are writes; no faults.
system: {name: craq, apportioned: true}
workload: {name: register, keys: 20, read_ratio: 0.9, round_robin_reads: true}
time_limit: 20s
concurrency: 9
rate: 300
