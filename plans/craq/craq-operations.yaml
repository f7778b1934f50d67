title: CRAQ applies each append, increment and compare-and-set exactly once
description: >
  The workload mixes registers, lists and counters. Links lose and duplicate messages, so requests
  are repeated. Heads are killed, so their successors must know which requests were applied. No
  append or increment takes effect twice.
system: {name: craq, timeout: 2s}
workload: {name: kv, keys: 6, hot_ratio: 0.3, hot_keys: 3, round_robin_reads: true}
nemesis:
  - {fault: packet, targets: all, delay: 10ms, jitter: 10ms, loss: 0.1, duplicate: 0.2, interval: 3s}
  - {fault: kill, targets: {one_of: [head, tail, middle]}, interval: 3s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}
