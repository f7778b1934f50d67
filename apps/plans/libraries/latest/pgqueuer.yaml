title: PgQueuer completes every committed job, or holds it as failed
description: >
  The jobs of a dead worker are picked up again once their heartbeat is stale. A failing job
  requests a retry. If that request cannot be stored, the job is marked as failed and held, as
  documented. The timeouts only speed up the test.
system:
  services:
    db: {postgres: {setup: "create table charged (id int)"}}
    schema: &app
      command: [pgq, --pg-dsn, "{db}", install]
      oneshot: true
      environment: {DATABASE_URL: "{db}"}
      files:
        shop.py: |
          import asyncio, os
          from datetime import timedelta
          import asyncpg
          from pgqueuer import PgQueuer
          from pgqueuer.errors import RetryRequested

          async def main():
              async with asyncpg.create_pool(os.environ["DATABASE_URL"], min_size=2) as pool:
                  pgq = PgQueuer.from_asyncpg_pool(pool)

                  @pgq.entrypoint("charge", concurrency_limit=4, on_failure="hold")
                  async def charge(job):
                      await asyncio.sleep(0.2)
                      try:
                          await pool.execute("insert into charged values ($1)", int(job.payload))
                      except Exception as error:
                          raise RetryRequested(delay=timedelta(seconds=1)) from error

                  await pgq.run(dequeue_timeout=timedelta(seconds=2),
                                heartbeat_timeout=timedelta(seconds=5))

          asyncio.run(main())
    worker: {<<: *app, command: [python3, shop.py], oneshot: false, depends_on: schema,
      restart: always, replicas: 2}
workload:
  operations:
    order:
      sql: >-
        insert into pgqueuer (priority, status, entrypoint, payload)
        values (0, 'queued', 'charge', convert_to('{id=unique}', 'utf8'))
properties:
  - name: each order is charged or held
    eventually:
      sql: >-
        select id from charged union
        select convert_from(payload, 'utf8')::int from pgqueuer where status = 'failed'
      expect: {contains_each: "{order.id}"}
      within: 60s
nemesis: {fault: kill, targets: {one_of: [db, worker.one]}, interval: 2s}
driver: sim
time_limit: 10s
rate: 10
