title: A free seat is checked, and then taken
system:
  services:
    db:
      postgres:
        setup:
          - create table events (id int primary key, free_seats int)
          - insert into events values (1, 3)
          - create table registrations (id bigint primary key, has_seat boolean)
    api:
      command: [python3, apps/bench/applications/fastapi_apps/check_then_act.py, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATABASE_URL: "{db}"}
      restart: always
workload:
  operations:
    register: {post: /registrations, json: {id: "{unique}"}}
properties:
  - name: the event is not overbooked
    always:
      sql: select count(*) from registrations where has_seat
      expect: {max: 3}
  - name: every accepted registration is stored
    eventually:
      sql: select id from registrations
      expect: {contains_each: "{register.id}"}
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
