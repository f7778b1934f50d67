title: With eventual reads, a CRAQ client misses its own write
description: >
  Every replica serves reads locally (CRAQ, section 2.3), and clients read from each in turn. A
  client that writes through the chain, and then reads from an isolated replica, gets a value that
  it has already replaced. The session guarantee "read your writes" is expected to be violated.
system: {name: craq, read_mode: eventual}
workload: {name: register, level: read-your-writes, keys: 3, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: {one_of: [one, tail, middle]}, at: 2s, duration: 4s, every: 8s}
time_limit: 16s
concurrency: 10
rate: 100
expect: {consistency: [own-write-missed]}
