name: ledger
system:
  compose: compose.yaml
  variables: {BUG: "${BUG:-}"}
  volume_size_mb: 8
  services:
    payments:
      stub:
        POST /charges: {status: 201, idempotency_key: Idempotency-Key}
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}"}}
properties:
  - name: every order is charged once
    eventually: {applied: POST /charges, value_path: "[*].json.order", expect: {contains_each: "{order.id}"}}
  - name: every order is listed
    eventually: {get: /orders, expect: {contains_each: "{order.id}"}, within: 5s}
  - name: every order is saved
    eventually: {run: [python, /app/ledger.py, list], service: api, expect: {contains_each: "{order.id}"}, within: 5s}
nemesis:
  - {fault: http, links: [[api, payments]], effect: lose-reply, probability: 0.4, at: 1s, duration: 2s}
  - {fault: fill-disk, targets: api, at: 4s, duration: 2s}
  - {fault: slow, targets: api, delay: 100ms, at: 7s, duration: 2s}
  - {fault: packet, targets: api, loss: 0.2, at: 9s, duration: 2s}
  - {fault: restart, targets: api, at: 12s, grace_period: 1s}
rate: 10
time_limit: 16s
