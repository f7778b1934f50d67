title: A ZooKeeper 3.8.0 follower can accept a leader before it has that leader's writes
description: >
  n1 misses 200 ms of writes, and must get them from n2, the next leader. If its logging thread
  acknowledges one of them before its main thread has acknowledged the new leader, the writes can be
  lost. See https://issues.apache.org/jira/browse/ZOOKEEPER-4785
system: {name: zookeeper-server, read_mode: quorum}
driver: vm
hosts: namespaces
workload: {name: register, keys: 60, read_ratio: 0.5}
nemesis:
  - {fault: partition, targets: {n1: [n3], n3: [n1]}, at: 1s, duration: 5s}
  - {fault: partition, targets: {n2: [n3], n3: [n2]}, at: 1200ms, duration: 4300ms}
time_limit: 8s
concurrency: 9
rate: 100
recovery_time: 6s
thresholds: {min_ok_ops_during_faults: 0}
