title: A NATS replica silently loses acknowledged messages when bits flip in its files
description: >
  A few bits flip in a message block of one of three servers. That server drops messages, does not
  fetch them from the two intact replicas, and keeps serving consumers. The clean restart makes it
  compact its Raft log, from which it would otherwise repair the block in a run this short. See
  https://jepsen.io/analyses/nats-2.12.1 and https://github.com/nats-io/nats-server/issues/7549
system: {name: nats, version: "2.12.1", sync_interval: always}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: restart, targets: n1, at: 5s}
  - {fault: corrupt-file, targets: n1, files: "*/streams/*/msgs/*.blk", bits: 8, at: 7s, duration: 2s}
time_limit: 11s
concurrency: 6
rate: 50
expect: {lost-writes: invalid, convergence: invalid}
thresholds: {min_ok_ops_during_faults: 0}    # an election can outlast these faults
