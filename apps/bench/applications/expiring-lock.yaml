title: A lock expires while its holder updates a cart
system:
  services:
    db:
      postgres:
        setup:
          - create table carts (id int primary key, items bigint[], version int)
          - insert into carts values (1, array[]::bigint[], 0)
    redis: {redis: {settings: {appendonly: yes, appendfsync: always}}}
    api:
      command: [python3, apps/bench/applications/flask_apps/expiring_lock.py, api, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}", REDIS_URL: "{redis}"}
      restart: always
workload:
  operations:
    add: {post: /cart/items, json: {id: "{unique}"}, fail_on: 409}
properties:
  - name: every added item is in the cart
    eventually:
      sql: select unnest(items) from carts
      expect: {contains_each: "{add.id}"}
      within: 60s
      settle: 45s
driver: sim
time_limit: 6s
rate: 2
concurrency: 2
