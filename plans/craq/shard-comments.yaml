title: A comment on sharded CRAQ is never visible without earlier comments
description: >
  Comments are spread over lists in two chains and read atomically (Jepsen's comments workload),
  while nodes are killed and partitioned. A read that sees a comment also sees every comment that
  completed before it was written.
system: {name: craq, chains: 2, timeout: 2s}
nodes: 6
workload: {name: comments, keys: 2}
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, one]}, interval: 3s}
  - {fault: partition, targets: {one_of: [one, one-way, head]}, interval: 4s}
time_limit: 24s
concurrency: 20
rate: 150
driver_options: {latency: 10ms, jitter: 10ms}                  # slow enough for writes to fall between two reads
thresholds: {reads_per_node: 0, min_ok_ops_during_faults: 0}          # only heads serve transactions
