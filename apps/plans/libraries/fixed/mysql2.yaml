title: An API with a mysql2 pool stores orders again after a fault
description: >
  For mysql2 3 (apps/bench/findings/fixed_upstream.yaml). It follows "Using Connection Pools" in the
  library's quickstart.
system:
  services:
    db: {galera: {setup: ["create table orders (id bigint primary key)"]}}
    api:
      command: [node, api.js, "{client}"]
      environment: {NODE_PATH: "${NODE_PATH:-}", DATABASE_URL: "{db}"}
      files:
        api.js: |
          const pool = require("mysql2/promise").createPool(process.env.DATABASE_URL);
          require("http").createServer(async (request, response) => {
            try {
              await pool.query("insert into orders values (?)", [request.url.slice(1)]);
            } catch (error) {
              console.log(error.message);
              response.statusCode = 500;
            }
            response.end();
          }).listen(process.argv[2]);
workload:
  operations:
    order: {post: "/{unique}"}
properties:
  - name: every accepted order is stored
    eventually: {sql: select id from orders, expect: {contains_each: "{order.unique}"}}
driver: live
time_limit: 15s
concurrency: 1  # With more clients, the pool may open a second connection and rarely use the first.
recovery_time: 10s
