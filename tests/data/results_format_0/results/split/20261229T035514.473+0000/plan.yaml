# Run again with: weaklink run split.yaml --driver sim --seed 1
name: split
system:
  name: toy
workload:
  name: register
  keys: 1
  round_robin_reads: true
title: ''
description: ''
seed: 1
driver: sim
nemesis:
- fault: partition
  targets:
  - n1
  at: 300ms
  duration: 1s
nemesis_interval: 10s
time_limit: 2s
concurrency: 2
rate: 20.0
test_count: 1
nodes: 2
hosts: local
checkers: []
expect: {}
thresholds:
  all_faults_applied: true
stop_on: ''
logs: {}
service_times: {}
properties: []
driver_options: {}
