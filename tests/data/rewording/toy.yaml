# Run again with: weaklink run toy.yaml --driver sim --seed 1
name: toy
system:
  name: toy
workload:
  name: register
  keys: 1
  spread: true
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
time_limit: 2s
concurrency: 2
rate: 20.0
test_count: 1
nodes: 2
hosts: local
recovery: 5s
checkers: []
expect: {}
require:
  ok: 10
  reads_per_node: 1
  during_faults: 1
  faults: 1
stop_on: ''
logs: {}
costs: {}
promises: []
options: {}
