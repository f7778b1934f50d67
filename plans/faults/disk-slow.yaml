title: "A slow disk in a chain: every write waits for it, reads do not"
description: >
  The disk of the head, of the middle or of the tail takes 50 ms longer for every sync, and now and
  then a node is killed. A write is acknowledged when all replicas have it, so each waits for the
  slowest disk; reads are answered from what is committed. Nothing is lost or seen too early.
system: craq
workload: {name: register, keys: 5, round_robin_reads: true}
nemesis:
  - {fault: slow-disk, targets: [head, middle, tail], delay: 50ms, interval: 2s}
  - {fault: kill, targets: one, interval: 5s}
time_limit: 20s
concurrency: 10
rate: 100
