title: Without a guard, a holder that was paused writes over the next one's work
description: >
  Now and then a client is paused in its critical section for longer than its session lasts. The
  lock goes to another, and then the first goes on as if nothing had happened. Nothing compares
  tokens here, so its write is accepted. Invalid with every seed.
system: zookeeper
workload: {name: lock, keys: 2, fencing: false, pause_probability: 0.15}
nemesis:
  - {fault: kill, targets: leader, interval: 6s}
time_limit: 20s
concurrency: 10
rate: 90
expect: {lock: invalid}
