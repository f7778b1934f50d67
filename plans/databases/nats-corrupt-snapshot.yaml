title: A NATS server deletes its copy of a stream when one bit flips in a snapshot
description: >
  One bit flips in the metadata snapshot of one of three servers. The server discards the snapshot,
  and 30 s after its start, deletes the stream as an orphan. The clean restart makes it write a
  snapshot. The elections keep it a follower and add later entries to its log; after other
  sequences, it often repairs itself. See https://jepsen.io/analyses/nats-2.12.1 and
  https://github.com/nats-io/nats-server/issues/7556
system: {name: nats, version: "2.12.1", sync_interval: always}
driver: live
workload: {name: set, keys: 1, read_ratio: 0.2}
nemesis:
  - {fault: maintenance, task: elect-meta-leader, targets: n2, at: 1s}
  - {fault: restart, targets: n1, at: 4s}
  - {fault: maintenance, task: elect-meta-leader, targets: n3, at: 9s}
  - {fault: corrupt-file, targets: n1, files: "*/_meta_/snapshots/snap.*", at: 12s, duration: 300ms}
time_limit: 44s
concurrency: 6
rate: 10
expect: {lost-writes: invalid, convergence: invalid}
thresholds: {min_ok_ops_during_faults: 0}    # an election can outlast these faults
