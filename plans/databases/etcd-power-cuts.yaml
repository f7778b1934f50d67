title: etcd loses no acknowledged writes in a power failure
description: >
  All or most members are killed while they wait for a slow disk to sync. Unsynced data is lost, or
  torn at a sector boundary. etcd syncs before it acknowledges, and uses checksums to find the end
  of its log.
system: etcd
driver: live
workload: {name: register, keys: 5, read_ratio: 0.2}
nemesis:
  - {fault: slow-disk, targets: all, delay: 400ms, at: 2s, duration: 1s, every: 4s}
  - {fault: torn-write, targets: {one_of: [all, majority]}, at: 2300ms, duration: 200ms, every: 4s}
time_limit: 22s
concurrency: 10
rate: 200
thresholds: {min_ok_ops_during_faults: 0}    # no operation succeeds while a majority is down
