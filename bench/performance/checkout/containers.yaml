title: The tutorial's shop without its bugs, in containers
system:
  compose: [docs/examples/checkout/compose.yaml, bench/performance/checkout/fixed.compose.yaml]
  services:
    payments: {stub: {POST /charges: {status: 201, idempotency_key: Idempotency-Key}}}
    worker: {environment: {PAYMENTS_URL: "{payments}"}}
workload:
  operations:
    order: {post: /orders, json: {item: book}, capture: {id: id}}
properties:
  - name: every order is charged once
    eventually: {applied: POST /charges, value_path: "[*].json.order", expect: {contains_each: "{order.id}"}}
