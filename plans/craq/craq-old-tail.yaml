title: A partitioned old tail of CRAQ serves nothing stale
description: >
  The tail and the clients that are attached to it are cut off from the other nodes, the managers and
  their ensemble, again and again. The others go on without it; it answers reads until its lease is
  over and none after that, so none of its answers is stale. Once it is back it copies what it missed
  and joins again.
system: craq
workload: {name: register, keys: 3, read_ratio: 0.3, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: partition, targets: [n3], at: 3s, duration: 3s, every: 6s}
time_limit: 26s
concurrency: 12
rate: 200
