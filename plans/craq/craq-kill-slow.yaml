title: CRAQ survives node failures on slow, lossy links
description: >
  A killed node's messages are still in flight when its neighbors connect to each other, and clients
  retry requests that got no response. Each request is applied once, whichever node is the head.
system: {name: craq, timeout: 3s}
workload: {name: cas-register, keys: 2}
nemesis:
  - {fault: kill, targets: {one_of: [head, tail, head, middle]}, interval: 3s}
  - {fault: packet, targets: all, delay: 40ms, jitter: 40ms, loss: 0.1, interval: 5s}
time_limit: 20s
concurrency: 10
rate: 100
