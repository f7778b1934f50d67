# Run again with: weaklink run toy.yaml --driver sim --seed 0
name: toy
system:
  name: toy
workload:
  name: register
  keys: 1
  spread: true
title: A small split brain
description: ''
seed: 0
driver: sim
nemesis:
- fault: partition
  targets:
  - n1
  at: 300ms
  for: 1s
nemesis_interval: 10s
time_limit: 2s
concurrency: 4
rate: 20.0
test_count: 1
nodes: 2
hosts: local
recovery: 200ms
checkers: []
expect:
  linearizable: invalid
require:
  ok: 10
  reads_per_node: 1
  during_faults: 1
stop_on: ''
costs: {}
options: {}
