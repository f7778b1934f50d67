title: CRAQ appends, adds and compares each exactly once
description: >
  Registers, lists and counters side by side. Links lose and double messages, so that requests come
  again, and heads are killed, so that another one has to know what was done: no element is appended
  twice, and nothing added twice.
system: {name: craq, timeout: 2s}
workload: {name: kv, keys: 6, hot_ratio: 0.3, hot_keys: 3, round_robin_reads: true}
nemesis:
  - {fault: packet, targets: all, delay: 10ms, jitter: 10ms, loss: 0.1, duplicate: 0.2, interval: 3s}
  - {fault: kill, targets: [head, tail, middle], interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
