title: A worker removes a job from the queue before it does the work
system:
  services:
    db:
      postgres:
        setup:
          - create table shipments (order_id bigint primary key)
    redis: {redis: {settings: {appendonly: yes, appendfsync: always}}}
    api:
      command: [python3, apps/bench/applications/flask_apps/early_ack.py, api, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}", REDIS_URL: "{redis}"}
      restart: always
    worker:
      command: [python3, apps/bench/applications/flask_apps/early_ack.py, worker]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}", REDIS_URL: "{redis}"}
      restart: always
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}"}, ok_on: 202}
properties:
  - name: every accepted order is shipped
    eventually:
      sql: select order_id from shipments
      expect: {contains_each: "{order.id}"}
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
