title: etcd meets its guarantees for ranges, transactions, leases, compactions and watches
description: >
  Clients send the requests of etcd's own robustness tests, while members are partitioned, killed
  and paused. The history is also saved in etcd's report format, under etcd-report/ in the run
  directory. The guarantees are at https://etcd.io/docs/v3.6/learning/api_guarantees/
system: etcd
driver: live
workload: etcd-robustness
nemesis:
  - {fault: partition, targets: {one_of: [leader, one, one-way]}, at: 2s, duration: 3s, every: 10s}
  - {fault: kill, targets: {one_of: [leader, one]}, at: 6s, duration: 2s, every: 10s}
  - {fault: pause, targets: {one_of: [leader, one]}, at: 9s, duration: 2s, every: 10s}
time_limit: 20s
concurrency: 12
rate: 100
