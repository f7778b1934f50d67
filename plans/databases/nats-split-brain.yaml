title: One power failure leaves NATS replicas with different messages
description: >
  While n1 is down, n2 and n3 acknowledge messages without syncing them. Then n3 is paused, and
  n2 loses power. n1 and n2 form a majority that never heard of those messages, and n3 keeps them
  after it resumes. See https://jepsen.io/analyses/nats-2.12.1 and
  https://github.com/nats-io/nats-server/issues/7567
system: {name: nats, version: "2.12.1"}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: kill, targets: n1, at: 2s, duration: 13s}
  - {fault: pause, targets: n3, at: 13500ms, duration: 23s}
  - {fault: lose-unsynced, targets: n2, at: 14s, duration: 500ms}
time_limit: 39s
concurrency: 6
rate: 30
expect: {lost-writes: invalid, convergence: invalid}
