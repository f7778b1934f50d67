title: NATS JetStream that syncs before it answers loses nothing in a power cut
description: >
  The same as nats-all-lose-power with `sync_interval: always`: a server syncs each message before it
  acknowledges it.
system: {name: nats, sync_interval: always}
driver: live
workload: {name: set, keys: 1}
nemesis:
  - {fault: lose-unsynced, targets: [[n1, n2, n3]], at: 3s, duration: 500ms, every: 1m}
time_limit: 8s
concurrency: 6
rate: 100
recovery_time: 5s
thresholds: {min_ok_ops_during_faults: 0}    # while all are down nobody answers
