# Run this from its directory: weaklink run plan.yaml
# With READ_MODE=serializable, the isolated member serves stale reads, and the run fails.
name: compose-etcd
title: The etcd cluster in compose.yaml is linearizable
system:
  compose: compose.yaml
  services:
    etcd:
      etcd: {read_mode: "${READ_MODE:-strong}"}
workload: {name: register, keys: 3, readers: {node: etcd3, threads: 3}}
nemesis:
  - {fault: kill, targets: leader, at: 2s, duration: 8s}
  - {fault: partition, targets: etcd3, at: 13s, duration: 6s}
time_limit: 20s
concurrency: 9
rate: 100
