title: Redis with a full disk rejects writes, and loses no acknowledged ones
description: >
  The disk of the only server fills up. It serves reads from memory and rejects writes ("MISCONF
  Errors writing to the AOF file: No space left on device") until space is free. With replicas the
  outcome would be worse: PING returns the same error, so Sentinel elects another primary, and the
  two diverge as in redis-failover.
system: {name: redis, sentinels: 1}
driver: live
nodes: 1
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: fill-disk, targets: n1, at: 2s, duration: 2s, every: 4s}
time_limit: 12s
concurrency: 10
rate: 100
