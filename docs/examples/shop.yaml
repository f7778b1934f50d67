title: A shop keeps its promises while its workers are killed and cut off
system:
  services:
    db: postgres
    queue: valkey
    tables:
      command: [python3, docs/examples/shop.py, tables]
      environment: &shop {DATABASE_URL: "{db}", REDIS_URL: "{queue}", BUG: "${BUG:-}"}
      once: true
      depends_on: db
    api:
      command: [python3, docs/examples/shop.py, serve, "{client}"]
      environment: *shop
      ready: {get: /health}
      nodes: 2
      restart: always
      depends_on: [tables, queue]
    worker:
      command: [python3, docs/examples/shop.py, work, "{node}"]
      environment: *shop
      nodes: 3
      restart: always
      depends_on: [tables, queue]
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}", item: "{1..5}"}}
properties:
  - no order is charged twice:
      always: {sql: "select order_id from charges group by order_id having count(*) > 1", finds: nothing}
  - nothing is sold that is not there:
      always: {sql: "select id, stock from items where stock < 0", finds: nothing}
  - money neither comes nor goes:
      always: {sql: "select sum(balance) from accounts", finds: 100000}
  - invoice numbers have no gap:
      always: {sql: "select coalesce(max(invoice), 0) - count(*) from orders", finds: 0}
  - each order that was accepted is charged:
      in the end: {sql: "select order_id from charges", finds: "{order.id}"}
  - who has ordered can see the order:
      in the end: {get: "/orders/{order.id}", value: item, finds: "{order.item}"}
  - nobody is told twice:
      always: {redis: [LRANGE, mails, 0, -1], finds: "{order.id}", times: at most once}
  - no job is left:
      in the end: {redis: [LLEN, jobs], finds: 0}
  - the counter of orders is right:
      in the end: {redis: [GET, ordered], finds: "{order.count}"}
  - the books are in order:
      in the end: {run: [env, "DATABASE_URL={db}", "REDIS_URL={queue}", python3, docs/examples/shop.py, audit]}
nemesis:
  - {fault: kill, targets: worker.one, interval: 2s}
  - {fault: partition, links: [[worker, db]], interval: 3s}
driver: live
time_limit: 10s
