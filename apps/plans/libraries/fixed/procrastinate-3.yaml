title: procrastinate 3 completes every job, and keeps scheduling periodic jobs
description: The periodic job, taken from its documentation, retries the jobs of dead workers.
system:
  services:
    db: {postgres: {setup: "create table done (id text)"}}
    schema: &app
      command: [procrastinate, schema, --apply]
      oneshot: true
      environment: {DATABASE_URL: "{db}", PROCRASTINATE_APP: tasks.app, PYTHONPATH: .}
      files:
        tasks.py: |
          import asyncio, os, procrastinate as p
          app = p.App(connector=p.PsycopgConnector(
              conninfo=os.environ["DATABASE_URL"], min_size=1, max_size=2))
          @app.task(name="note", retry=True)
          async def note(id):
              await asyncio.sleep(0.5)
              await app.connector.execute_query_async("insert into done values (%(id)s)", id=id)
          @app.periodic(cron="* * * * * *")
          @app.task(name="again")
          async def again(timestamp):
              for job in await app.job_manager.get_stalled_jobs():
                  await app.job_manager.retry_job(job)
    worker: {<<: *app, command: [procrastinate, worker, --concurrency, "4"], oneshot: false,
      depends_on: schema, restart: always}
workload:
  operations:
    job:
      sql: >-
        insert into procrastinate_jobs (queue_name, task_name, args)
        values ('default', 'note', '{"id": "{unique}"}')
properties:
  - name: each job that was accepted is done
    eventually:
      {sql: select id from done, expect: {contains_each: "{job.unique}"}, occurs: at_least_once, within: 90s}
  - name: periodic jobs go on
    eventually:
      sql: >-
        select max(defer_timestamp) from procrastinate_periodic_defers
        having max(defer_timestamp) > extract(epoch from now()) - 3
      expect: not_empty
      within: 90s
driver: sim
rate: 2
concurrency: 2
time_limit: 15s
