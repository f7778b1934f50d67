title: A CRAQ replica serves stale reads when its clock jumps back
description: >
  The clock of one replica is set back during its lease, and the replica is then isolated. When the
  lease expires in real time, the manager removes the replica and the chain continues. By the
  replica's clock the lease lasts several more seconds, so it keeps serving reads.
system: craq
workload: {name: register, keys: 2, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: bump-clock, targets: n3, delta: -5s, at: 1s, duration: 4s, every: 6s}
  - {fault: partition, targets: n3, at: 2s, duration: 2s, every: 6s}
time_limit: 20s
concurrency: 10
rate: 100
expect: {linearizable: invalid}
