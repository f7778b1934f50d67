# Run again with: weaklink run nostart.yaml --driver live --seed 0
name: nostart
system:
  name: services
  services:
    api:
      command:
      - python3
      - missing.py
      - '{client}'
      - crash
      ready:
        get: /orders
workload:
  name: operations
  operations:
    order:
      post: /orders
      json:
        id: '{unique}'
title: ''
description: ''
seed: 0
driver: live
nemesis: []
nemesis_interval: 10s
time_limit: 1s
concurrency: 1
rate: 20.0
test_count: 1
nodes: 1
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
