title: The tutorial's shop, with a workload and a property in place of its test
system:
  services:
    db: postgres
    payments: {stub: {POST /charges: {status: 201, idempotency_key: Idempotency-Key}}}
    migrate:
      command: [python3, docs/examples/checkout/shop.py, migrate]
      environment: &env {DATABASE_URL: "{db}", PAYMENTS_URL: "{payments}"}
      oneshot: true
      depends_on: db
    api: {command: [python3, docs/examples/checkout/shop.py, serve, "{client}"], environment: *env, depends_on: migrate}
    worker: {command: [python3, docs/examples/checkout/shop.py, work], environment: *env, depends_on: migrate}
workload:
  operations:
    order: {post: /orders, json: {item: book}, capture: {id: id}}
properties:
  - name: every order is charged once
    eventually: {applied: POST /charges, value_path: "[*].json.order", expect: {contains_each: "{order.id}"}}
