title: etcd exits on a full disk, and recovers all acknowledged writes
description: >
  The disk of the leader, of another member or of all members fills up. A member that cannot write
  its log exits immediately, and is restarted when space is free. Every acknowledged write is on the
  disks of a majority.
system: etcd
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: fill-disk, targets: {one_of: [leader, one, all]}, at: 2s, duration: 3s, every: 6s}
time_limit: 20s
concurrency: 10
rate: 100
