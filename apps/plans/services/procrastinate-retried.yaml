title: procrastinate completes every job if it retries stalled jobs
description: Like procrastinate-killed, but with the periodic retry task from its documentation.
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
          app = p.App(connector=p.PsycopgConnector(conninfo=os.environ["DATABASE_URL"]))
          @app.task(name="note")
          async def note(id):
              await asyncio.sleep(0.5)
              await app.connector.execute_query_async("insert into done values (%(id)s)", id=id)
          @app.periodic(cron="* * * * * */5")
          @app.task(queueing_lock="again", pass_context=True)
          async def again(context, timestamp):
              for job in await app.job_manager.get_stalled_jobs():
                  await app.job_manager.retry_job(job)
    worker: {<<: *app, command: [procrastinate, worker, --concurrency, "10"], oneshot: false,
      depends_on: schema, restart: always, replicas: 2}
workload:
  operations:
    job:
      sql: >-
        insert into procrastinate_jobs (queue_name, task_name, args)
        values ('default', 'note', '{"id": "{unique}"}')
properties:
  - name: each job that was accepted is done
    eventually:
      {sql: select id from done, expect: {contains_each: "{job.unique}"},
       occurs: at_least_once, within: 90s}
nemesis: {fault: kill, targets: worker.one, interval: 2s}
driver: live
