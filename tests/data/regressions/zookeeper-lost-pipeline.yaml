title: A session catches up after many of its pipelined requests were lost
system: {name: zookeeper, reorder_buffer: 1, election_timeout: 100ms, heartbeat: 40ms, timeout: 400ms, keep_log: true}
workload: {name: tree, pipeline: 8, read_ratio: 1, syncs: 0, closes: 0, random_node_ratio: 1}
nodes: 1
nemesis:
  - {fault: packet, targets: all, clients: true, loss: 1, at: 1s, duration: 1s}
time_limit: 6s
concurrency: 8
rate: 40
seed: 0
thresholds: {min_ok_ops: 0, min_ok_ops_during_faults: 0}
