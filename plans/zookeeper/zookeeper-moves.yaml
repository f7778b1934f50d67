title: "Sessions move to servers that are behind, and never see an older state"
description: >
  Clients are cut off from one server after another, and go to the next, while some servers hear of
  everything late. A session that moves waits for a server that knows what it has seen; what it left
  open at the old server is done there or here, but not twice.
system: {name: zookeeper, session_timeout: 3s, keep_log: true}
workload: {name: tree, pipeline: 2, multis: 0.2, closes: 0.08}
nemesis:
  - {fault: partition, targets: [one, one-way], clients: true, interval: 1500ms}
  - {fault: slow, targets: [follower, minority], delay: 300ms, jitter: 200ms, clients: false, interval: 2s}
  - {fault: pause, targets: [one, follower], interval: 5s}
time_limit: 24s
concurrency: 12
rate: 75
