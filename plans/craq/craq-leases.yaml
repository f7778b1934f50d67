title: CRAQ's leases start when they are requested, not when they arrive
description: >
  One replica's heartbeats and lease grants are delayed by nearly half a lease. Then its outgoing
  messages are dropped, while it still receives. The manager counts from its last grant, so the
  replica must stop serving by then, even though the lease has only just arrived.
system: {name: craq, failure_timeout: 700ms}
workload: {name: register, keys: 2, readers: {node: n3, threads: 4}}
nemesis:
  - {fault: packet, links: [[n3, m1], [n3, m2]], delay: 270ms, jitter: 10ms, at: 500ms, duration: 18s}
  - {fault: partition, targets: {m1: [n3], m2: [n3], n1: [n3], n2: [n3]}, interval: 2500ms}
time_limit: 20s
concurrency: 10
rate: 100
