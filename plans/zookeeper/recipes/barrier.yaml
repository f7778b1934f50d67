title: A double barrier keeps participants in step under faults
description: >
  Two double barriers have four participants each. Servers are partitioned, killed and paused.
  Clients crash inside the barrier or pause beyond their session timeout, and are replaced. No
  participant starts a round before all have entered, or leaves before all have finished or failed,
  and rounds never overlap.
system: zookeeper
workload: {name: zookeeper-barrier, size: 4, pause_probability: 0.01, crash_probability: 0.01}
nemesis:
  - {fault: partition, targets: {one_of: [leader, one, majority, one-way]}, at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: {one_of: [one, leader]}, at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: {one_of: [leader, one]}, at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 8
rate: 90
