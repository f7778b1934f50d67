title: CRAQ loses its head, its middle and its tail under load, live
description: >
  Real processes. The head, the middle and the tail are killed one after the other, in random order, and come back. Reads go on at
  the nodes that are left; writes wait until the node is taken for lost and its lease is over.
system: craq
workload: {name: load, keys: 200, writers: 4}    # others only read, so that no read waits behind a write
nemesis:
  - {fault: kill, targets: [head, middle, tail], at: 2s, duration: 2s, every: 5s}
driver: live
time_limit: 16500ms
recovery_time: 2s
concurrency: 12
rate: 300
