system: raft
workload: {name: register, keys: 2}
nemesis:
  - {fault: partition, targets: leader, at: 1s, duration: 2s}
pinned_clients: {readers: 3}          # three clients keep reading from the isolated node
driver_options: {invariants: false}   # do not stop early when the nodes' internal state is wrong
time_limit: 4s
