title: etcd's default reads are linearizable under partition, kill and pause
description: >
  Reads, writes and compare-and-sets with etcd's defaults, while members are cut off, killed and
  stopped, the leader among them. Jepsen found the same of etcd 3.4.3: "key-value operations appear
  to be strict serializable": https://jepsen.io/analyses/etcd-3.4.3
system: etcd
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: partition, targets: [leader, one, one-way], at: 2s, duration: 4s, every: 12s}
  - {fault: kill, targets: [leader, one], at: 7s, duration: 3s, every: 12s}
  - {fault: pause, targets: [leader, one], at: 11s, duration: 2s, every: 12s}
time_limit: 26s
concurrency: 10
rate: 100
