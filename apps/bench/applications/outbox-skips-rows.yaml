title: An outbox relay reads only rows after the last ID that it sent
system:
  services:
    db:
      postgres:
        setup:
          - create table orders (id bigint primary key, shipment text)
          - create table outbox (id bigserial primary key, order_id bigint)
          - create table relay as select 0::bigint as last_id
    warehouse:
      stub:
        POST /shipments: {status: 201, json: {id: "sh_{unique}"}, idempotency_key: Idempotency-Key}
    api:
      command: [python3, apps/bench/applications/fastapi_apps/outbox_api.py, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}"}
      restart: always
    relay:
      command: [python3, apps/bench/applications/fastapi_apps/outbox_relay.py]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}", WAREHOUSE_URL: "{warehouse}"}
      restart: always
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}"}}
properties:
  - name: every accepted order is shipped once
    eventually:
      applied: POST /shipments
      value_path: "[*].json.order"
      expect: {contains_each: "{order.id}"}
      within: 60s
      settle: 45s
  - name: every stored order has a shipment
    eventually:
      sql: select id from orders where shipment is null
      expect: empty
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
