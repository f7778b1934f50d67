title: CRAQ replaces a failed node with a spare
description: >
  There are two chains of three nodes, and two spares. A killed node stays down until a spare has
  replaced it. The spare copies the log while updates continue, and joins at the tail. The restarted
  node becomes a spare, and discards its log if it later joins the other chain.
system: {name: craq, chains: 2, spares: 2}
nodes: 8
workload: {name: cas-register, keys: 6}
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail]}, at: 2s, duration: 2500ms, every: 4s}
  - {fault: kill, targets: {one_of: [tail, one, head]}, at: 4s, duration: 2s, every: 4s}
time_limit: 26s
concurrency: 10
rate: 100
thresholds: {reads_per_node: 0}
