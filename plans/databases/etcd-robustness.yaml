title: etcd keeps the promises of its ranges, transactions, leases, compactions and watches
description: >
  What etcd's own robustness tests ask, while members are cut off, killed and paused. The run's
  folder has the history as such a report, in etcd-report/. What etcd promises:
  https://etcd.io/docs/v3.6/learning/api_guarantees/
system: etcd
driver: live
workload: etcd-robustness
nemesis:
  - {fault: partition, targets: [leader, one, one-way], at: 2s, duration: 3s, every: 10s}
  - {fault: kill, targets: [leader, one], at: 6s, duration: 2s, every: 10s}
  - {fault: pause, targets: [leader, one], at: 9s, duration: 2s, every: 10s}
time_limit: 20s
concurrency: 12
rate: 100
