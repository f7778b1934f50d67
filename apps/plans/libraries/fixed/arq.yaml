title: arq completes every job, and runs each cron job at most once per tick
system:
  services:
    queue: {valkey: {fsync: always}}
    api: &app
      command: [python3, app.py, "{client}"]
      environment: {HOST: "{queue_host}", PORT: "{queue_port}", PASSWORD: "{queue_password}"}
      restart: always
      files:
        app.py: |
          import asyncio, os, sys, arq
          from arq.connections import RedisSettings
          from http.server import BaseHTTPRequestHandler, HTTPServer
          async def note(ctx, id):
              await asyncio.sleep(0.5)
              while True:
                  try:
                      return await ctx["redis"].zincrby("done", 1, id)
                  except Exception:
                      await asyncio.sleep(1)
          async def report(ctx):
              await ctx["redis"].zincrby("reports", 1, ctx["job_id"])
          class Worker:
              redis_settings = RedisSettings(
                  os.environ["HOST"], int(os.environ["PORT"]), password=os.environ["PASSWORD"])
              functions, cron_jobs = [note], [arq.cron(report, second=set(range(0, 60, 2)))]
              job_timeout, max_tries = 30, 100
          async def enqueue(id):
              pool = await arq.create_pool(Worker.redis_settings)
              await pool.enqueue_job("note", id)
              pool.close()
          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  asyncio.run(enqueue(self.path[1:]))
                  self.send_response(204)
                  self.end_headers()
          if __name__ == "__main__":
              HTTPServer(("", int(sys.argv[1])), Api).serve_forever()
    worker: {<<: *app, command: [arq, app.Worker], replicas: 3}
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: each job that was accepted is done
    eventually:
      {redis: [ZRANGE, done, 0, -1], expect: {contains_each: "{job.unique}"}, occurs: at_least_once, within: 90s}
  - name: no run of the cron job is done twice
    always: {redis: [ZRANGEBYSCORE, reports, 2, +inf], expect: empty}
driver: sim
rate: 2
time_limit: 15s
