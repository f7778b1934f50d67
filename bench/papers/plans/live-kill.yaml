title: CRAQ's head, middle and tail fail under load, with real processes
description: >
  The head, middle and tail are killed and restarted one at a time, in random order. The remaining
  nodes keep serving reads. Writes stall until the failure is detected and the node's lease expires.
system: craq
workload: {name: load, keys: 200, writers: 4}    # the other clients only read, so no read queues behind a write
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail]}, at: 2s, duration: 2s, every: 5s}
driver: live
time_limit: 16500ms
recovery_time: 2s
concurrency: 12
rate: 300
