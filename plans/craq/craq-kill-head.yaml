title: CRAQ survives the loss of its head
description: >
  The head is killed and restarted. Its successor becomes the head, and clients resend the requests
  that had not reached it.
system: craq
workload: {name: cas-register, keys: 5}
nemesis:
  - {fault: kill, targets: head, interval: 4s}
time_limit: 24s
concurrency: 10
rate: 100
