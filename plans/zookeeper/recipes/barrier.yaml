title: All begin together and nobody leaves early, under every fault
description: >
  Two double barriers of four participants each, round after round. Servers are cut off, killed and
  paused; clients die inside or stand still past their session, and others take their place. Nobody
  begins a round before all have entered it, nobody leaves before all have finished or are gone, and
  rounds do not mix.
system: zookeeper
workload: {name: barrier, size: 4, pause_probability: 0.01, crash_probability: 0.01}
nemesis:
  - {fault: partition, targets: [leader, one, majority, one-way], at: 1s, duration: 4s, every: 11s}
  - {fault: kill, targets: [one, leader], at: 4s, duration: 4s, every: 11s}
  - {fault: pause, targets: [leader, one], at: 8s, duration: 3s, every: 11s}
time_limit: 24s
concurrency: 8
rate: 90
