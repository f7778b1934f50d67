title: A partitioned CRAQ tail serves no stale reads
description: >
  The tail and its clients are repeatedly partitioned from the other nodes, the managers and the
  ensemble. The chain continues without it. The old tail serves reads only until its lease expires,
  so none is stale. After the partition heals, it catches up and rejoins.
system: craq
workload: {name: register, keys: 3, read_ratio: 0.3, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: partition, targets: n3, at: 3s, duration: 3s, every: 6s}
time_limit: 26s
concurrency: 12
rate: 200
