title: CRAQ's eventual reads are stale on an isolated replica
description: >
  Every replica serves reads locally, with or without a lease (CRAQ, section 2.3). An isolated
  replica keeps returning the last committed value that it knows, so reads are expected not to be
  linearizable. All replicas converge after the partition heals.
system: {name: craq, read_mode: eventual}
workload: {name: register, keys: 3, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [one, tail, middle]}, at: 2s, duration: 4s, every: 8s}
time_limit: 16s
concurrency: 10
rate: 100
expect: {linearizable: invalid}
