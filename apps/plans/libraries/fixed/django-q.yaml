title: Django Q creates exactly one task for each one-time schedule
description: Two clusters share the database, which is also their broker.
system:
  services:
    db: {postgres: {setup: "create table done (id int)"}}
    schema: &app
      command: [django-admin, migrate]
      oneshot: true
      environment: {DJANGO_SETTINGS_MODULE: settings, PYTHONPATH: ., PGHOST: "{db_host}",
        PGPORT: "{db_port}", PGUSER: "{db_user}", PGPASSWORD: "{db_password}"}
      files:
        settings.py: |
          SECRET_KEY, INSTALLED_APPS, USE_TZ, TIME_ZONE = "secret", ["django_q"], True, "UTC"
          DATABASES = dict(default=dict(ENGINE="django.db.backends.postgresql", NAME="postgres"))
          Q_CLUSTER = dict(orm="default", workers=1, poll=2, timeout=20, retry=30, save_limit=0)
        tasks.py: |
          from django.db import connection
          def note(id):
              connection.cursor().execute("insert into done values (%s)", [id])
    cluster: {<<: *app, command: [django-admin, qcluster], oneshot: false, depends_on: schema,
      restart: always, replicas: 2}
workload:
  operations:
    schedule:
      sql: >-
        insert into django_q_schedule (name, func, args, schedule_type, repeats, next_run)
        values ('{unique}', 'tasks.note', '{unique}', 'O', -1, now())
properties:
  - name: each task that was scheduled is done
    eventually:
      {sql: select id from done, expect: {contains_each: "{schedule.unique}"}, occurs: at_least_once, within: 120s}
  - name: no schedule becomes two tasks
    always:
      {sql: 'select "group" from django_q_task', expect: {contains_each: "{schedule.unique}"}, occurs: at_most_once,
        every: 10s}
driver: sim
rate: 1
concurrency: 2
time_limit: 35s
