title: ZooKeeper's stale reads are still causally consistent
description: >
  As in zookeeper-stale-reads, a third of the clients read only through n3, which is isolated for ten
  seconds. Their reads are stale, so the history is not linearizable. But no client misses its own
  write, goes back to an older value, or sees an effect without its cause.
system: zookeeper
workload:
  name: register
  level: causal,pram
  keys: 3
  writes_per_key: unlimited
  readers: {node: n3, threads: 3}
nemesis:
  - {fault: partition, targets: n3, at: 4s, duration: 10s}
time_limit: 20s
concurrency: 9
rate: 100
