title: CRAQ's eventual reads are old while their replica is cut off
description: >
  Every replica answers reads from its own store, whether it has a lease or not (CRAQ, section
  2.3). One that is cut off goes on answering, with what was committed when it last heard of it. So
  reads are not linearizable, which is what this plan is to show; when all is healed every replica
  holds the same.
system: {name: craq, read_mode: eventual}
workload: {name: register, keys: 3, round_robin_reads: true}
nemesis:
  - {fault: partition, targets: [one, tail, middle], at: 2s, duration: 4s, every: 8s}
time_limit: 16s
concurrency: 10
rate: 100
expect: {linearizable: invalid}
