title: A shop satisfies its properties while its workers are killed and partitioned
system:
  services:
    db: postgres
    queue: {valkey: {settings: {appendonly: yes}}}
    tables:
      command: [python3, apps/docs/examples/shop.py, tables]
      environment: &shop {DATABASE_URL: "{db}", REDIS_URL: "{queue}", BUG: "${BUG:-}"}
      oneshot: true
      depends_on: db
    api:
      command: [python3, apps/docs/examples/shop.py, serve, "{client}"]
      environment: *shop
      healthcheck: {get: /health}
      replicas: 2
      restart: always
      depends_on: [tables, queue]
    worker:
      command: [python3, apps/docs/examples/shop.py, work, "{node}"]
      environment: *shop
      replicas: 3
      restart: always
      depends_on: [tables, queue]
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}", item: "{1..5}"}, fail_on: 409}
properties:
  - name: no order is charged twice
    always: {sql: "select order_id from charges group by order_id having count(*) > 1", expect: empty}
  - name: stock is never negative
    always: {sql: "select id, stock from items where stock < 0", expect: empty}
  - name: the total balance is constant
    always: {sql: "select sum(balance) from accounts", expect: 100000}
  - name: invoice numbers have no gap
    always: {sql: "select coalesce(max(invoice), 0) - count(*) from orders", expect: 0}
  - name: each order that was accepted is charged
    eventually: {sql: "select order_id from charges", expect: {contains_each: "{order.id}"}}
  - name: every accepted order can be read
    eventually: {get: "/orders/{order.id}", value_path: item, expect: "{order.item}"}
  - name: no email is sent twice
    always: {redis: [LRANGE, mails, 0, -1], expect: {contains_each: "{order.id}"}, occurs: at_most_once}
  - name: no job is left
    eventually: {redis: [LLEN, jobs], expect: 0}
  - name: the order counter is correct
    eventually: {redis: [GET, ordered], expect: "{order.count}"}
  - name: the stock matches the orders
    eventually: {run: [env, "DATABASE_URL={db}", "REDIS_URL={queue}", python3, apps/docs/examples/shop.py, audit]}
nemesis:
  - {fault: kill, targets: worker.one, interval: 2s}
  - {fault: partition, links: [[worker, db]], interval: 3s}
driver: live
time_limit: 10s
