title: Taskiq on Redis Streams completes every accepted job
description: >
  Another worker takes over a job after 20 seconds. The broker's lock also expires, in the versions
  that have this option.
system:
  services:
    queue: {valkey: {fsync: always}}
    api: &app
      command: [python3, app.py, "{client}"]
      environment: {QUEUE_URL: "{queue}"}
      restart: always
      files:
        app.py: |
          import asyncio, inspect, os, sys, redis.asyncio as redis
          from http.server import BaseHTTPRequestHandler, HTTPServer
          from taskiq_redis import RedisStreamBroker
          options = dict(consumer_id="0", idle_timeout=20_000, unacknowledged_lock_timeout=20)
          known = options.keys() & inspect.signature(RedisStreamBroker).parameters.keys()
          broker = RedisStreamBroker(os.environ["QUEUE_URL"], **dict((k, options[k]) for k in known))
          store = redis.from_url(os.environ["QUEUE_URL"])
          @broker.task("note")
          async def note(id):
              await asyncio.sleep(0.5)
              while True:
                  try:
                      return await store.zincrby("done", 1, id)
                  except redis.RedisError:
                      await asyncio.sleep(1)
          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  runner.run(note.kiq(self.path[1:]))
                  self.send_response(204)
                  self.end_headers()
          if __name__ == "__main__":
              runner = asyncio.Runner()
              runner.run(broker.startup())
              HTTPServer(("", int(sys.argv[1])), Api).serve_forever()
    worker: {<<: *app, command: [taskiq, worker, "app:broker", --workers, "1"], replicas: 2}
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: each job that was accepted is done
    eventually:
      {redis: [ZRANGE, done, 0, -1], expect: {contains_each: "{job.unique}"}, occurs: at_least_once, within: 90s}
driver: sim
rate: 4
time_limit: 15s
