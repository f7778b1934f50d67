title: Behind a Ready file a configuration is read whole, under every fault
description: >
  A writer deletes /ready, writes five znodes and creates /ready again, all outstanding at once. A
  reader watches /ready in the request that finds it, reads the five, and begins again where it
  has heard that /ready went. Servers are cut off, killed and paused, and one writer follows
  another. Nobody reads parts of two configurations, nor an older one than its session has seen.
system: zookeeper
workload: {name: config}
nemesis:
  - {fault: partition, targets: [one, majority, one-way, leader], at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: [leader, one], at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: [one, leader], at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 90
