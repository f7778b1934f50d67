title: The ZooKeeper-like service recovers from disk after all servers are killed
description: >
  All or most servers are killed at once, and restart from their persisted term, vote and log. No
  acknowledged write is lost. Each read follows a sync.
system: zookeeper
workload: {name: cas-register, keys: 5, read_mode: sync}
nemesis:
  - {fault: kill, targets: {one_of: [all, majority]}, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while all nodes are down
