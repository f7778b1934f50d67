# Run again with: weaklink run early.yaml --driver sim --seed 0
name: early
system:
  name: raft
workload:
  name: register
  keys: 1
title: ''
description: ''
seed: 0
driver: sim
nemesis:
- fault: kill
  targets:
  - one
  at: 9s
  for: 1s
nemesis_interval: 10s
time_limit: 1s
concurrency: 2
rate: 20.0
test_count: 1
nodes: 3
hosts: local
recovery: 5s
checkers: []
expect: {}
require:
  ok: 1
  reads_per_node: 1
  during_faults: 1
  faults: 1
stop_on: ''
logs: {}
costs: {}
promises: []
options: {}
