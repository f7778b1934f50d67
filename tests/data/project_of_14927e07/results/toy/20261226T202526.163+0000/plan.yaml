# Run again with: weaklink run results/toy/20261226T202521.056+0000/shrunk.yaml --driver sim --seed 1
name: toy
system:
  name: toy
workload:
  name: register
  keys: 1
title: ''
description: ''
seed: 1
driver: sim
nemesis:
- fault: partition
  targets:
  - n1
  at: 300ms
  for: 1s
nemesis_interval: 10s
time_limit: 1034ms
concurrency: 1
rate: 0.0
test_count: 1
nodes: 2
hosts: local
recovery: 5s
checkers: []
expect: {}
require:
  ok: 0
  reads_per_node: 0
  during_faults: 0
  faults: 0
stop_on: ''
logs: {}
costs: {}
promises: []
options:
  reseed: 25ms
ops:
- {at: 331ms, client: 0, f: write, key: 1, value: 4}
- {at: 1033ms, client: 0, f: read, key: 1, node: n2}
