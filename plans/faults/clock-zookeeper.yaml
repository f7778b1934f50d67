title: "Sessions under clocks that jump: they end early or late, and nothing else"
description: >
  The leader counts by its own clock how long a session was not heard. Clocks jump by up to minutes,
  forward and back, and strobe, while clients are cut off and leaders killed. Sessions end at once
  that should have lived on, or live for longer; but a session ends in the log, for all at one
  place, so that every promise about order, sessions and watches holds.
system: {name: zookeeper, session_timeout: 1200ms, keep_log: true}
workload: {name: tree, closes: 0.15, random_node_ratio: 0.05}
nemesis:
  - {fault: bump-clock, targets: [leader, one, all], interval: 2s}
  - {fault: strobe-clock, targets: [leader, one], interval: 3s}
  - {fault: partition, targets: [one, leader, one-way], clients: true, interval: 3s}
  - {fault: kill, targets: [one, leader], interval: 4s}
time_limit: 24s
concurrency: 12
rate: 75
