# The two partitions leave n1 a few writes behind when n3 is isolated.
# The failure is rare; see docs/bugs-found.md.
system: zookeeper-server
driver: live
hosts: namespaces
workload: {name: register, keys: 60, read_mode: sync, read_ratio: 0.5}
nemesis:
  - {fault: partition, targets: {n1: [n3], n3: [n1]}, at: 3s, duration: 5s}
  - {fault: partition, targets: {n2: [n3], n3: [n2]}, at: 3s, duration: 4500ms}
time_limit: 11s
concurrency: 9
rate: 100
recovery_time: 6s
thresholds: {min_ok_ops_during_faults: 0}
