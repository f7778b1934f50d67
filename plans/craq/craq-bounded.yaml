title: CRAQ's bounded reads are old, but never by more than the bound
description: >
  A replica answers from its own store while it can tell that it is behind by no more than half a
  second (CRAQ, section 2.3): for so long after its lease has ended, or after a version came by of
  which it does not know whether it is committed. Slow links and lost nodes make reads old, and
  never older than that.
system: craq
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: bounded, bound: 500ms}
nemesis:
  - {fault: partition, targets: [one, tail, middle], at: 2s, duration: 4s, every: 8s}
  - {fault: slow, targets: [tail, middle], delay: 60ms, jitter: 30ms, clients: false, at: 1s, duration: 6s, every: 9s}
  - {fault: kill, targets: [head, tail, one], at: 7s, duration: 2s, every: 6s}
time_limit: 20s
concurrency: 10
rate: 100
