title: Who writes to CRAQ reads its own writes, at any replica
description: >
  One client at a time writes a register, reads it, writes it and reads it again (Jepsen's causal),
  while nodes are killed and cut off: each read has what was written last.
system: {name: craq, timeout: 2s}
workload: causal
nemesis:
  - {fault: kill, targets: [head, tail, one], interval: 2500ms}
  - {fault: partition, targets: [one, one-way, majority, head], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
