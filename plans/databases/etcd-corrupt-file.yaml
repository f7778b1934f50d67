title: etcd detects a corrupt write-ahead log, and the other members keep the data
description: >
  One member is killed, and bits are flipped in its write-ahead log. The log's records have
  checksums, so the member refuses to start. The other two are a majority, and keep serving.
system: etcd
driver: live
workload: {name: register, keys: 5}
nemesis:
  - {fault: corrupt-file, targets: one, files: "*.wal", bits: 3, at: 4s, duration: 4s}
time_limit: 12s
concurrency: 6
rate: 50
