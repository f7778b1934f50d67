title: Dramatiq completes every accepted job
description: >
  Jobs write to a separate store. Workers check for the jobs of dead workers more often than by
  default, and consider a worker dead after 30 seconds.
system:
  services:
    queue: {valkey: {fsync: always}}
    store: {valkey: {fsync: always}}
    api: &app
      command: [python3, app.py, "{client}"]
      environment: {QUEUE_URL: "{queue}", STORE_URL: "{store}", PYTHONPATH: .}
      restart: always
      files:
        app.py: |
          import os, sys, time, dramatiq, redis
          from dramatiq.brokers.redis import RedisBroker
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          dramatiq.set_broker(RedisBroker(
              url=os.environ["QUEUE_URL"], heartbeat_timeout=30_000, maintenance_chance=200_000))
          store = redis.Redis.from_url(os.environ["STORE_URL"])
          @dramatiq.actor
          def note(id):
              time.sleep(0.5)
              while True:
                  try:
                      return store.zincrby("done", 1, id)
                  except redis.RedisError:
                      time.sleep(1)
          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  note.send(self.path[1:])
                  self.send_response(204)
                  self.end_headers()
          if __name__ == "__main__":
              ThreadingHTTPServer(("", int(sys.argv[1])), Api).serve_forever()
    worker: {<<: *app, command: [dramatiq, app, --processes, "1", --threads, "2"], replicas: 2}
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: each job that was accepted is done
    eventually:
      {redis: [ZRANGE, done, 0, -1], service: store, expect: {contains_each: "{job.unique}"}, occurs: at_least_once,
        within: 120s}
driver: sim
rate: 4
time_limit: 15s
