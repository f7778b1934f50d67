title: A single etcd member can acknowledge a write before it has logged it
description: >
  One goroutine applies a write and answers the client, while another writes it to the log. A kill
  between the two loses the write. This is fixed in 3.4.21 and 3.5.5.
  See https://github.com/etcd-io/etcd/issues/14370
system: {name: etcd, version: "3.4.16"}
driver: vm
nodes: 1
workload: {name: set, read_ratio: 0}
nemesis:
  - {fault: kill, targets: n1, at: 500ms, duration: 10ms, every: 700ms}
time_limit: 15s
rate: 200
recovery_time: 1s
thresholds: {min_ok_ops: 1, min_ok_ops_during_faults: 0}
