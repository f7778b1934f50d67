title: A reader at a follower that is cut off reads old values
description: >
  A third of the clients read through n3 only. n3 is cut off from the others while they write for
  ten seconds: its reads stay where they were. Invalid with every seed.
system: zookeeper
workload: {name: register, keys: 3, readers: {node: n3, threads: 3}}
nemesis:
  - {fault: partition, targets: [n3], at: 4s, duration: 10s}
time_limit: 20s
concurrency: 9
rate: 100
expect: {linearizable: invalid}
