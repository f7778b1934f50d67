name: nostart
system:
  name: services
  services:
    api:
      command: [python3, missing.py, '{client}', crash]
      healthcheck: {get: /orders}
      client:
        http:
          add: {post: /orders, json: {id: '{value}'}}
          elements: {get: /orders}
workload: set
driver: live
time_limit: 1s
concurrency: 1
rate: 20.0
nodes: 1
recovery_time: 5s
thresholds: {min_ok_ops: 1, reads_per_node: 1, min_ok_ops_during_faults: 1}
