title: etcd comes back from power cuts with all that it acknowledged
description: >
  All members, or most of them, are killed while their disks are slow and they wait for a sync. They
  lose what they had not synced; of some of it a part stays, up to the end of a sector. etcd syncs
  before it acknowledges, and finds by its checksums where its log ends.
system: etcd
driver: live
workload: {name: register, keys: 5, read_ratio: 0.2}
nemesis:
  - {fault: slow-disk, targets: all, delay: 400ms, at: 2s, duration: 1s, every: 4s}
  - {fault: torn-write, targets: [all, majority], at: 2300ms, duration: 200ms, every: 4s}
time_limit: 22s
concurrency: 10
rate: 200
thresholds: {min_ok_ops_during_faults: 0}    # while most are down nobody answers
