title: Nobody sees a client's later write on ZooKeeper and misses an earlier one
description: >
  Clients write the parts of a key one after the other, and others read them the other way round
  (Jepsen's sequential), while servers are killed and cut off. Reads may be stale; the order of each
  client's writes is kept all the same.
system: {name: zookeeper, session_timeout: 3s}
workload: sequential
nemesis:
  - {fault: kill, targets: [one, leader], interval: 4s}
  - {fault: partition, targets: [one, leader, majority], interval: 4s}
time_limit: 24s
concurrency: 10
rate: 50
