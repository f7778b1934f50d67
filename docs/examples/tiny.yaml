title: A single-node database is linearizable while it is killed and paused
system: "tiny:Tiny"
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: kill, targets: n1, at: 500ms, duration: 500ms, every: 1500ms}
  - {fault: pause, targets: n1, at: 1300ms, duration: 200ms, every: 1500ms}
time_limit: 3s
concurrency: 4
rate: 100
recovery_time: 500ms
thresholds: {min_ok_ops_during_faults: 0}     # The only node is down or paused during faults.
