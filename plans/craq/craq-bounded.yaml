title: CRAQ's bounded reads are stale, but never exceed the bound
description: >
  A replica serves reads locally while it knows that it is at most 500 ms behind (CRAQ, section
  2.3). That time counts from the expiry of its lease, or from the arrival of a version that is not
  known to be committed. Slow links and node failures make reads stale, but only within the bound.
system: craq
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: bounded, bound: 500ms}
nemesis:
  - {fault: partition, targets: {one_of: [one, tail, middle]}, at: 2s, duration: 4s, every: 8s}
  - {fault: slow, targets: {one_of: [tail, middle]}, delay: 60ms, jitter: 30ms, clients: false, at: 1s, duration: 6s, every: 9s}
  - {fault: kill, targets: {one_of: [head, tail, one]}, at: 7s, duration: 2s, every: 6s}
time_limit: 20s
concurrency: 10
rate: 100
