title: CRAQ's bounded reads are at most two versions behind
description: >
  A replica returns its clean version if it has seen at most two newer ones (CRAQ, section 2.3).
  Otherwise it queries the tail. Slow links keep several versions of a key in flight.
system: craq
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: bounded, bound_versions: 2}
nemesis:
  - {fault: slow, targets: {one_of: [tail, middle]}, delay: 60ms, jitter: 30ms, clients: false, at: 1s, duration: 5s, every: 7s}
  - {fault: partition, targets: {one_of: [one, tail, middle]}, at: 3s, duration: 3s, every: 8s}
  - {fault: kill, targets: {one_of: [head, tail, one]}, at: 6s, duration: 2s, every: 6s}
time_limit: 20s
concurrency: 12
rate: 150
