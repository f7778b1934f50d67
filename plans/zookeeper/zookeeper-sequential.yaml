title: No read on ZooKeeper sees a client's later write but misses an earlier one
description: >
  Clients write the parts of a key in order, and others read them in reverse (Jepsen's sequential
  workload), while servers are killed and partitioned. Reads may be stale, but they respect the
  order of each client's writes.
system: {name: zookeeper, session_timeout: 3s}
workload: sequential
nemesis:
  - {fault: kill, targets: {one_of: [one, leader]}, interval: 4s}
  - {fault: partition, targets: {one_of: [one, leader, majority]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 50
