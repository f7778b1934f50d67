title: NATS JetStream loses acknowledged messages when all servers lose power
description: >
  Three servers replicate a stream, and all lose power at once. JetStream acknowledges a message
  once a majority has it, but by default syncs only every two minutes (`sync_interval: 2m`). No
  server has the message after the restart. See https://jepsen.io/analyses/nats-2.12.1 and
  https://github.com/nats-io/nats-server/issues/7564
system: {name: nats, version: "2.12.1"}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: lose-unsynced, targets: {together: [n1, n2, n3]}, at: 3s, duration: 500ms, every: 1m}
time_limit: 5s
concurrency: 6
rate: 100
expect: {lost-writes: invalid}
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while all nodes are down
