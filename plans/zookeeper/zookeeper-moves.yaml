title: ZooKeeper sessions never see older state when they move to a lagging server
description: >
  Clients are partitioned from one server after another and reconnect to the next, while some
  servers lag. A session that moves waits for a server that has caught up with it. Its outstanding
  requests are applied at most once, through either the old or the new server.
system: {name: zookeeper, session_timeout: 3s, keep_log: true}
workload: {name: tree, pipeline: 2, multis: 0.2, closes: 0.08}
nemesis:
  - {fault: partition, targets: {one_of: [one, one-way]}, clients: true, interval: 1500ms}
  - {fault: slow, targets: {one_of: [follower, minority]}, delay: 300ms, jitter: 200ms, clients: false, interval: 2s}
  - {fault: pause, targets: {one_of: [one, follower]}, interval: 5s}
time_limit: 24s
concurrency: 12
rate: 75
