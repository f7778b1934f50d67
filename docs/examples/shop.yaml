title: A shop keeps its promises while its workers are killed and cut off
system:
  services:
    db: postgres
    queue: valkey
    tables:
      command: [python3, docs/examples/shop.py, tables]
      environment: &shop {DATABASE_URL: "{db}", REDIS_URL: "{queue}", BUG: "${BUG:-}"}
      oneshot: true
      depends_on: db
    api:
      command: [python3, docs/examples/shop.py, serve, "{client}"]
      environment: *shop
      healthcheck: {get: /health}
      replicas: 2
      restart: always
      depends_on: [tables, queue]
    worker:
      command: [python3, docs/examples/shop.py, work, "{node}"]
      environment: *shop
      replicas: 3
      restart: always
      depends_on: [tables, queue]
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}", item: "{1..5}"}}
properties:
  - name: no order is charged twice
    always: {sql: "select order_id from charges group by order_id having count(*) > 1", expect: empty}
  - name: nothing is sold that is not there
    always: {sql: "select id, stock from items where stock < 0", expect: empty}
  - name: money neither comes nor goes
    always: {sql: "select sum(balance) from accounts", expect: 100000}
  - name: invoice numbers have no gap
    always: {sql: "select coalesce(max(invoice), 0) - count(*) from orders", expect: 0}
  - name: each order that was accepted is charged
    eventually: {sql: "select order_id from charges", expect: {contains_each: "{order.id}"}}
  - name: who has ordered can see the order
    eventually: {get: "/orders/{order.id}", value_path: item, expect: "{order.item}"}
  - name: nobody is told twice
    always: {redis: [LRANGE, mails, 0, -1], expect: {contains_each: "{order.id}"}, occurs: at_most_once}
  - name: no job is left
    eventually: {redis: [LLEN, jobs], expect: 0}
  - name: the counter of orders is right
    eventually: {redis: [GET, ordered], expect: "{order.count}"}
  - name: the books are in order
    eventually: {run: [env, "DATABASE_URL={db}", "REDIS_URL={queue}", python3, docs/examples/shop.py, audit]}
nemesis:
  - {fault: kill, targets: worker.one, interval: 2s}
  - {fault: partition, links: [[worker, db]], interval: 3s}
driver: live
time_limit: 10s
