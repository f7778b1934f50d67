title: Reads that name a spare are served after the member that stood in for it has failed
system: {name: craq, spares: 1, managers: 1, ensemble: 0}
workload: {name: register, keys: 1, readers: {node: n3, threads: 2}}
nemesis:
  - {fault: pause, targets: n1, at: 2s, duration: 18s}
time_limit: 20s
concurrency: 2
rate: 10
thresholds: {min_ok_ops: 0, reads_per_node: 0, min_ok_ops_during_faults: 0}
