# Run this from its directory: weaklink run plan.yaml
name: compose-shop
title: The shop in compose.yaml charges each order exactly once
system:
  compose: compose.yaml
  variables: {BUG: "${BUG:-}"}
  services:
    worker: {replicas: 2}
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}", item: "{1..4}"}}
properties:
  - name: no order is charged twice
    always: {sql: "select order_id from charges group by order_id having count(*) > 1", expect: empty}
  - name: every accepted order is charged
    eventually: {sql: "select order_id from charges", expect: {contains_each: "{order.id}"}, within: 15s}
  - name: no job is left
    eventually: {redis: [LLEN, jobs], expect: 0}
nemesis:
  - {fault: partition, links: [[worker, db]], at: 2s, duration: 4s}
  - {fault: kill, targets: worker.one, at: 4s, duration: 1s}
  - {fault: pause, targets: queue, at: 9s, duration: 1s}
rate: 10
time_limit: 12s
