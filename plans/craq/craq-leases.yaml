title: CRAQ's leases count from when they were asked for
description: >
  The pings of one replica, and the leases it is granted, take nearly half a lease; then nobody hears
  it, while it still hears everybody. The manager counts from its last grant; the replica must have
  stopped answering before that is over, though the lease has only just come.
system: {name: craq, failure_timeout: 700ms}
workload: {name: register, keys: 2, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: packet, links: [[n3, m1], [n3, m2]], delay: 270ms, jitter: 10ms, at: 500ms, duration: 18s}
  - {fault: partition, targets: [{m1: [n3], m2: [n3], n1: [n3], n2: [n3]}], interval: 2500ms}
time_limit: 20s
concurrency: 10
rate: 100
