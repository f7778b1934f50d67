title: CRAQ survives the loss of its tail
description: >
  The tail is killed and restarted. Its predecessor commits all updates that it holds, and responds
  to the waiting clients.
system: craq                  # a bundled store that uses chain replication; or raft, or zookeeper
workload: {name: cas-register, keys: 5}   # clients read, write and compare-and-set registers
nemesis:                      # the faults
  - {fault: kill, targets: tail, interval: 4s}   # up and down in turn, for a random 2 to 6 s each
time_limit: 24s               # default: 20s
concurrency: 10               # the number of clients
rate: 100                     # operations per second
