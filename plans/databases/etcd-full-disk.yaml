title: An etcd member with a full disk ends, and comes back with all that it had promised
description: >
  The disk of the leader or of another member fills up, or those of all. Who cannot write its log ends
  at once, and starts again when there is room: what was acknowledged is on the disks of a majority.
system: etcd
driver: live
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: fill-disk, targets: [leader, one, all], at: 2s, duration: 3s, every: 6s}
time_limit: 20s
concurrency: 10
rate: 100
