# Run again with: weaklink run layouts.yaml --driver sim --seed 0
name: layouts
system:
  name: craq
  bug: two-configs-one-epoch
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
  interval: 400ms
- fault: partition
  targets:
  - one
  interval: 700ms
nemesis_interval: 10s
time_limit: 3s
concurrency: 3
rate: 30.0
test_count: 1
nodes: 3
hosts: local
recovery: 1s
checkers: []
expect: {}
require:
  ok: 1
  reads_per_node: 1
  during_faults: 0
  faults: 1
stop_on: ''
logs: {}
costs: {}
promises: []
options: {}
