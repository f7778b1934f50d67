# One write fires two watches of a session. The first event arrives, the second is dropped, and the session moves.
system: {name: zookeeper, session_timeout: 2s, keep_log: true}
workload: {name: tree, keys: 2, watches: 1, read_ratio: 0.7, multis: 0.5, closes: 0, syncs: 0}
nemesis:
  - {fault: packet, targets: all, loss: 0.2, at: 1s, duration: 20s}
  - {fault: kill, targets: follower, interval: 700ms}
nodes: 3
concurrency: 6
rate: 100
time_limit: 22s
thresholds: {min_ok_ops: 1}
seed: 1
