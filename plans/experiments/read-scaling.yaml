title: More servers give more reads only if every server answers them
description: >
  Clients read as fast as they can. A server needs an arbitrary 2 ms for each message of a read, so
  it handles at most 500 of them per second. A Raft leader takes part in every read, and so does the
  tail of a chain. A ZooKeeper or CRAQ server answers a read by itself.
workload: load                # only reads
time_limit: 2s
concurrency: 21
rate: unlimited
thresholds: {min_ok_ops: 0, reads_per_node: 0}   # nothing is written, so a pass proves no consistency
matrix:
  protocol:
    Raft:
      system: raft
      service_times: {kvread: 2ms, readindex: 2ms}
    ZooKeeper:
      system: zookeeper
      service_times: {sessionrequest/getdata: 2ms}
    chain:
      system: {name: craq, apportioned: false}
      service_times: {request/read: 2ms}
    CRAQ:
      system: craq
      service_times: {request/read: 2ms}
  nodes: [3, 5, 7]
  show: {operations: read, figures: throughput}
