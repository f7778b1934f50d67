title: etcd's default reads are linearizable under partitions, kills and pauses
description: >
  Clients read, write and compare-and-set with etcd's defaults, while members, including the leader,
  are partitioned, killed and paused. Jepsen found the same for etcd 3.4.3: "key-value operations
  appear to be strict serializable". See https://jepsen.io/analyses/etcd-3.4.3
system: etcd
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: partition, targets: {one_of: [leader, one, one-way]}, at: 2s, duration: 4s, every: 12s}
  - {fault: kill, targets: {one_of: [leader, one]}, at: 7s, duration: 3s, every: 12s}
  - {fault: pause, targets: {one_of: [leader, one]}, at: 11s, duration: 2s, every: 12s}
time_limit: 26s
concurrency: 10
rate: 100
