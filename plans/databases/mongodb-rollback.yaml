title: MongoDB rolls back inserts that were acknowledged with a write concern below majority
description: >
  The primary is partitioned from the other members, but not from its clients. It acknowledges
  inserts until it steps down, and rolls them back when it rejoins. This is documented behavior.
  Jepsen showed it on 2.4.3, and again on 3.6.4: https://jepsen.io/analyses/mongodb-3-6-4. The
  anomaly disappears with `--set system.write_concern=majority`.
system: {name: mongodb, version: "4.2.6", write_concern: 1}
driver: live
workload: set
nemesis:
  - {fault: partition, targets: leader, at: 3s, duration: 14s}
time_limit: 20s
concurrency: 5
rate: 30
expect: {lost-writes: [element-lost]}
