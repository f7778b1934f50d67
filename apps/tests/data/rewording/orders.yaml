# For tests/support/rewording.py, which runs this plan in tests/data/rewording.
name: orders
system:
  name: services
  services:
    api:
      command: [python3, server.py, '{client}', lose]
      healthcheck: {get: /orders}
workload:
  name: operations
  operations:
    order:
      post: /orders
      json: {id: '{unique}'}
seed: 1
driver: live
time_limit: 1s
concurrency: 1
rate: 20.0
nodes: 1
recovery_time: 5s
thresholds: {min_ok_ops: 1, reads_per_node: 1, min_ok_ops_during_faults: 1}
properties:
- name: every accepted order is stored
  eventually:
    get: /orders
    expect: {contains_each: '{order.id}'}
    within: 1s
