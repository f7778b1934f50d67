title: CRAQ recovers from the loss of any of its nodes
description: >
  Head, middle and tail are killed, each once a round, in random order. Reads go on at the nodes that are left, but for keys with
  an update under way when the tail is lost; updates wait until the managers have taken the node for
  lost and its lease is over, and return. The report says how long each kind of operation waited.
system: craq
workload: {name: register, keys: 200, read_ratio: 0.9}
nemesis:
  - {fault: kill, targets: [head, middle, tail], at: 3s, duration: 2s, every: 5s}
time_limit: 32s
concurrency: 20
rate: 200
