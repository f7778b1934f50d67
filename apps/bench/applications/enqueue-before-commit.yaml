title: A job is enqueued before its order is committed
system:
  services:
    db:
      postgres:
        setup:
          - create table orders (id bigint primary key)
          - create table outbox (order_id bigint primary key)
          - create table shipments (order_id bigint primary key)
    redis: {redis: {settings: {appendonly: yes, appendfsync: always}}}
    api:
      command: [python3, apps/bench/applications/flask_apps/enqueue_before_commit.py, api, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}", REDIS_URL: "{redis}"}
      restart: always
    worker:
      command: [python3, apps/bench/applications/flask_apps/enqueue_before_commit.py, worker]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}", REDIS_URL: "{redis}"}
      restart: always
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}"}}
properties:
  - name: every accepted order is shipped
    eventually:
      sql: select order_id from shipments
      expect: {contains_each: "{order.id}"}
      within: 60s
      settle: 45s
  - name: every stored order is shipped
    eventually:
      sql: select id from orders except select order_id from shipments
      expect: empty
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
