title: CRAQ has several versions of a key under way at once
description: >
  Two keys that all write and read, and slow links: a replica holds several dirty versions of a key
  while older ones are acknowledged, and each acknowledgement makes exactly its own version clean.
system: craq
workload: {name: register, keys: 2, round_robin_reads: true}
nemesis:
  - {fault: slow, targets: [tail, middle], delay: 40ms, jitter: 20ms, clients: false, interval: 2s}
time_limit: 16s
concurrency: 12
rate: 120
