title: MongoDB 4.2.6's transactions read their own future writes, and each other's
description: >
  Commits on one shard wait for its paused secondaries, while the other shard loses its primary. As
  in mongodb-duplicate-appends, the driver then repeats transactions that have committed. The second
  attempt reads what the first one wrote, so a transaction sees an append before making it, and two
  transactions each see the other's (G1c). Source: https://jepsen.io/analyses/mongodb-4.2.6. It is
  SERVER-48307, and disappears with `--set system.version=4.2.8`.
system: {name: mongodb, version: "4.2.6", shards: 2, timeout: 2s, retry_for: 60s, election_timeout: 5s}
driver: live
workload: {name: append, keys: 20, read_ratio: 0.9, max_txn_length: 20, level: snapshot-isolation}
nemesis:
  - {fault: pause, targets: {together: [shard-a.follower, shard-a.follower]}, at: 4s, duration: 4s, every: 22s}
  - {fault: kill, targets: shard-b.leader, at: 6500ms, duration: 10s, every: 22s}
time_limit: 66s
concurrency: 25
rate: 10
thresholds: {min_ok_ops_during_faults: 0}    # during the pauses, shard-a has no majority
expect: {transactions: [future-read, G1c]}
