title: Chancy completes every retryable job
description: >
  One attempt in four fails. Old jobs are pruned and the jobs of dead workers are recovered, as by
  default, but within seconds.
system:
  services:
    db: {postgres: {setup: "create table done (id text)"}}
    schema: &app
      command: [python3, app.py, migrate]
      oneshot: true
      environment: {DATABASE_URL: "{db}"}
      files:
        app.py: |
          import asyncio, os, random, sys
          from chancy import Chancy, Queue, Worker
          from chancy.plugins import leadership, pruner, recovery, retry
          app = Chancy(os.environ["DATABASE_URL"], no_default_plugins=True, plugins=[
              leadership.Leadership(poll_interval=5, timeout=20), retry.RetryPlugin(),
              pruner.Pruner(pruner.Pruner.Rules.Age() > 10, poll_interval=5),
              recovery.Recovery(poll_interval=5)])
          async def note(*, id):
              await asyncio.sleep(0.5)
              if random.random() < 0.25:
                  raise RuntimeError("try again")
              async with app.pool.connection() as connection:
                  await connection.execute("insert into done values (%s)", [id])
          async def main():
              async with app:
                  if sys.argv[1] == "migrate":
                      await app.migrate()
                      return await app.declare(
                          Queue("default", executor=Chancy.Executor.Async, concurrency=10))
                  async with Worker(app, heartbeat_poll_interval=5, heartbeat_timeout=20) as worker:
                      await worker.wait_for_shutdown()
          if __name__ == "__main__":
              asyncio.run(main())
    worker: {<<: *app, command: [python3, app.py, work], oneshot: false, depends_on: schema,
      restart: always, replicas: 2}
workload:
  operations:
    job:
      sql: >-
        insert into chancy_jobs (id, queue, func, kwargs, max_attempts, meta)
        values (gen_random_uuid(), 'default', '__main__.note', '{"id": "{unique}"}', 100,
        '{"retry_settings": {"backoff_limit": 5}}')
properties:
  - name: each job that was accepted is done
    eventually:
      {sql: select id from done, expect: {contains_each: "{job.unique}"}, occurs: at_least_once, within: 120s}
driver: sim
rate: 2
concurrency: 2
time_limit: 15s
