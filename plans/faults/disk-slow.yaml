title: A slow disk in a CRAQ chain delays every write, but not reads
description: >
  Each sync takes 50 ms longer on the head, the middle or the tail, and nodes are occasionally
  killed. A write is acknowledged when all replicas have it, so it waits for the slowest disk. Reads
  return committed values. No write is lost or becomes visible too early.
system: craq
workload: {name: register, keys: 5, round_robin_reads: true}
nemesis:
  - {fault: slow-disk, targets: {one_of: [head, middle, tail]}, delay: 50ms, interval: 2s}
  - {fault: kill, targets: one, interval: 5s}
time_limit: 20s
concurrency: 10
rate: 100
