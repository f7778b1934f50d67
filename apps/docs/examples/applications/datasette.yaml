title: Datasette keeps every row that it has accepted
description: |
  Clients insert rows through the write API while the server is killed.
  Install: python3 -m venv .venv && .venv/bin/pip install datasette==1.0a41
system:
  cwd: .
  init: [.venv/bin/sqlite-utils, create-table, "{data}/shop.db", orders, ref, text]
  command: [.venv/bin/datasette, "{data}/shop.db", -p, "{client}", -c, config.yaml]
  files:
    # Allow anonymous inserts.
    config.yaml: |
      permissions:
        insert-row: true
  timeout: 3s
driver: live
nodes: 1
concurrency: 3
time_limit: 12s
workload:
  operations:
    insert: {post: /shop/orders/-/insert, json: {row: {ref: "order-{unique}"}}}
properties:
  - name: every row is stored once
    eventually:
      # Weaklink follows the links to further pages.
      get: /shop/orders.json
      value_path: "rows[*].ref"
      expect: {contains_each: "{insert.ref}"}
      within: 5s
nemesis:
  - {fault: kill, interval: 3s}
