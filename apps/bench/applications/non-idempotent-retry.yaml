title: A charge is retried without an idempotency key
system:
  services:
    payments:
      stub:
        POST /charges: {status: 201, json: {id: "ch_{unique}"}, idempotency_key: Idempotency-Key}
    api:
      command: [python3, apps/bench/applications/fastapi_apps/non_idempotent_retry.py, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", PAYMENTS_URL: "{payments}"}
      restart: always
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}"}}
properties:
  - name: every accepted order is charged once
    eventually:
      applied: POST /charges
      value_path: "[*].json.order"
      expect: {contains_each: "{order.id}"}
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
