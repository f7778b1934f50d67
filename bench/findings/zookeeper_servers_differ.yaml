# A generated plan in which the servers of ZooKeeper 3.8.0 diverged.
# The failure is rare; see docs/bugs-found.md.
system: zookeeper-server
driver: live
hosts: namespaces
workload: {name: register, keys: 3, read_mode: sync, readers: {node: n3, threads: 3}}
nemesis:
  - {fault: partition, targets: one-way, at: 1494ms, duration: 1181ms, every: 3187ms}
  - {fault: partition, targets: bridge, trigger: follower, trigger_delay: 7ms, duration: 1394ms}
  - {fault: packet, targets: n2, loss: 0.05, at: 1430ms, duration: 2338ms, every: 7760ms}
  - {fault: kill, targets: one, at: 1360ms, duration: 1117ms, every: 2802ms}
time_limit: 20s
concurrency: 18
rate: 200
recovery_time: 6s
thresholds: {min_ok_ops_during_faults: 0}
