title: CRAQ loses nodes while its links are slow and lossy
description: >
  What a dead node had passed on is still under way when its neighbours join hands, and clients ask
  again for what they have not heard of: each request is done once, whoever is the head.
system: {name: craq, timeout: 3s}
workload: {name: cas-register, keys: 2}
nemesis:
  - {fault: kill, targets: [head, tail, [head], middle], interval: 3s}
  - {fault: packet, targets: all, delay: 40ms, jitter: 40ms, loss: 0.1, interval: 5s}
time_limit: 20s
concurrency: 10
rate: 100
