title: CRAQ recovers from the loss of any node
description: >
  The head, middle and tail are each killed once per round, in random order. The surviving nodes
  keep serving reads, except for keys that are dirty when the tail fails. Updates resume once the
  managers have detected the failure and the node's lease has expired. The report shows how long
  each kind of operation waited.
system: craq
workload: {name: register, keys: 200, read_ratio: 0.9}
nemesis:
  - {fault: kill, targets: {one_of: [head, middle, tail]}, at: 3s, duration: 2s, every: 5s}
time_limit: 32s
concurrency: 20
rate: 200
