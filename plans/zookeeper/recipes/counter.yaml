title: A versioned counter applies each increment exactly once under faults
description: >
  An increment reads the counter, writes the next value if the version is unchanged, and otherwise
  retries. Servers are partitioned, killed and paused. Every acknowledged increment produces a
  distinct value, and every value is accounted for. An increment without a response may or may not
  have taken effect.
system: zookeeper
workload: {name: zookeeper-counter, keys: 2, session: 2s}
nemesis:
  - {fault: partition, targets: {one_of: [one, majority, one-way, leader]}, at: 2s, duration: 3s, every: 9s}
  - {fault: kill, targets: {one_of: [leader, one]}, at: 4500ms, duration: 3s, every: 9s}
  - {fault: pause, targets: {one_of: [one, leader]}, at: 7s, duration: 2500ms, every: 9s}
time_limit: 20s
concurrency: 10
rate: 90
