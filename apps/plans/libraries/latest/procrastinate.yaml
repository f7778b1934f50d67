title: Procrastinate completes every committed job, if it retries stalled jobs
description: >
  The periodic job that retries the jobs of dead workers is from its documentation, but runs every
  five seconds. The timeouts only speed up the test.
system:
  services:
    db: {postgres: {setup: "create table charged (id text)"}}
    schema: &app
      command: [procrastinate, schema, --apply]
      oneshot: true
      environment: {DATABASE_URL: "{db}", PROCRASTINATE_APP: shop.app, PYTHONPATH: .}
      files:
        shop.py: |
          import asyncio, os
          from procrastinate import App, PsycopgConnector

          app = App(connector=PsycopgConnector(conninfo=os.environ["DATABASE_URL"], min_size=1),
                    worker_defaults=dict(update_heartbeat_interval=2, stalled_worker_timeout=6))

          @app.task(name="charge", retry=True)
          async def charge(id):
              await asyncio.sleep(0.2)
              await app.connector.execute_query_async("insert into charged values (%(id)s)", id=id)

          @app.periodic(cron="* * * * * */5")
          @app.task(queueing_lock="retry_stalled_jobs")
          async def retry_stalled_jobs(timestamp):
              for job in await app.job_manager.get_stalled_jobs(seconds_since_heartbeat=6):
                  await app.job_manager.retry_job(job)
    worker: {<<: *app, command: [procrastinate, worker, --concurrency, "4"], oneshot: false,
      depends_on: schema, restart: always}
workload:
  operations:
    order:
      sql: >-
        insert into procrastinate_jobs (queue_name, task_name, args)
        values ('default', 'charge', '{"id": "{id=unique}"}')
properties:
  - name: each order is charged
    eventually: {sql: select distinct id from charged, expect: {contains_each: "{order.id}"}, within: 60s}
nemesis: {fault: kill, targets: {one_of: [db, worker]}, interval: 2s}
driver: sim
time_limit: 10s
rate: 4
