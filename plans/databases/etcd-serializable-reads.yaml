title: etcd's serializable reads are old at a member that is cut off
description: >
  A third of the clients read through n3 only, with `serializable`, which n3 answers from its own
  state. While it is cut off from the others its reads stay where they were: not linearizable, which
  etcd does not promise of them. "To get serializable read ... may get stale data with respect to the
  quorum": https://etcd.io/docs/v3.4/learning/api_guarantees/
system: {name: etcd, read_mode: serializable}
driver: live
workload: {name: register, keys: 3, readers: {node: n3, threads: 3}}
nemesis:
  - {fault: partition, targets: [n3], at: 3s, duration: 6s}
time_limit: 12s
concurrency: 9
rate: 100
expect: {linearizable: invalid}
