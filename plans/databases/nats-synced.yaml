title: NATS JetStream with synced writes loses nothing in a power failure
description: >
  Like nats-all-lose-power, but with `sync_interval: always`, so a server syncs each message before
  it acknowledges it.
system: {name: nats, sync_interval: always}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: lose-unsynced, targets: {together: [n1, n2, n3]}, at: 3s, duration: 500ms, every: 1m}
time_limit: 8s
concurrency: 6
rate: 100
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while all nodes are down
