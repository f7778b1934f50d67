title: A database of one's own, killed and started again
system: "tiny:Tiny"
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, targets: [n1], at: 500ms, duration: 500ms, every: 1500ms}
  - {fault: pause, targets: [n1], at: 1300ms, duration: 200ms, every: 1500ms}
time_limit: 3s
concurrency: 4
rate: 100
recovery_time: 500ms
thresholds: {min_ok_ops_during_faults: 0}     # its only node is down or stands still
