title: "FIFO client order: many requests open, answered in order"
description: >
  Six processes share one session, so that a write and the reads behind it are open together. A read
  behind a write of its session waits for it, and a write that is lost at a leader change takes the
  later ones with it.
system: {name: zookeeper, session_timeout: 3s, keep_log: true}
workload: {name: tree, pipeline: 6, read_ratio: 0.6, syncs: 0.15, closes: 0.05}
nemesis:
  - {fault: kill, targets: [leader, one], interval: 4s}
  - {fault: packet, targets: [one, leader], delay: 20ms, jitter: 20ms, loss: 0.05, interval: 4s}
  - {fault: partition, targets: [leader, one], interval: 5s}
time_limit: 24s
concurrency: 12
rate: 75
