title: Redis with a full disk refuses writes, and loses none that it acknowledged
description: >
  The disk of the only server fills up. It answers reads from its memory and refuses to write
  ("MISCONF Errors writing to the AOF file: No space left on device") until there is room. With
  replicas it would not stay at that: it answers PING so, too, for which Sentinel takes it for down
  and elects another, and the two part as in redis-failover.
system: {name: redis, sentinels: 1}
driver: live
nodes: 1
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: fill-disk, targets: n1, at: 2s, duration: 2s, every: 4s}
time_limit: 12s
concurrency: 10
rate: 100
