title: PGQueuer completes every job, and never runs it twice concurrently
description: Jobs take up to 90 seconds. A job is restarted after 30 seconds without a heartbeat.
system:
  services:
    db: {postgres: {setup: "create table runs (id int, began timestamptz, ended timestamptz)"}}
    schema: &app
      command: [python3, app.py, install]
      oneshot: true
      environment: {DATABASE_URL: "{db}"}
      files:
        app.py: |
          import asyncio, os, sys, asyncpg
          from datetime import datetime, timedelta, timezone
          from pgqueuer.db import AsyncpgDriver
          from pgqueuer.qm import QueueManager
          async def main():
              driver = AsyncpgDriver(await asyncpg.connect(os.environ["DATABASE_URL"]))
              manager = QueueManager(driver)
              if sys.argv[1] == "install":
                  return await manager.queries.install()
              @manager.entrypoint("work", retry_timer=timedelta(seconds=30))
              async def work(job):
                  id, seconds = map(int, job.payload.split())
                  run = id, datetime.now(timezone.utc)
                  await driver.execute("insert into runs values ($1, $2)", *run)
                  await asyncio.sleep(seconds)
                  await driver.execute(
                      "update runs set ended = now() where (id, began) = ($1, $2)", *run)
              await manager.run(dequeue_timeout=timedelta(seconds=2))
          asyncio.run(main())
    worker: {<<: *app, command: [python3, app.py, work], oneshot: false, depends_on: schema,
      restart: always, replicas: 2}
workload:
  operations:
    job:
      sql: >-
        insert into pgqueuer (priority, status, entrypoint, payload)
        values (0, 'queued', 'work', convert_to('{unique} {1..90}', 'utf8'))
properties:
  - name: each job that was accepted is done
    eventually:
      {sql: select id from runs where ended is not null, expect: {contains_each: "{job.unique}"},
        occurs: at_least_once, within: 120s}
  - name: no job runs twice at the same time
    always:
      sql: >-
        select a.id from runs a join runs b
        on a.id = b.id and a.began < b.began and b.began < a.ended
      expect: empty
      every: 5s
driver: sim
rate: 1
concurrency: 2
time_limit: 10s
