title: Spinach completes every retryable job
description: A worker is considered dead after 90 seconds, instead of the default of 30 minutes.
system:
  services:
    queue: {valkey: {fsync: always}}
    app:
      command: [python3, app.py, "{client}"]
      environment: {QUEUE_URL: "{queue}"}
      replicas: 2
      restart: always
      files:
        app.py: |
          import os, sys, threading, time, redis, spinach
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          store = redis.Redis.from_url(os.environ["QUEUE_URL"])
          broker = spinach.RedisBroker(store)
          broker.broker_dead_threshold_seconds = 90
          engine = spinach.Engine(broker)
          @engine.task(name="note", max_retries=20)
          def note(id):
              time.sleep(0.5)
              while True:
                  try:
                      return store.zincrby("done", 1, id)
                  except redis.RedisError:
                      time.sleep(1)
          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  engine.schedule(note, self.path[1:])
                  self.send_response(204)
                  self.end_headers()
          server = ThreadingHTTPServer(("", int(sys.argv[1])), Api)
          threading.Thread(target=server.serve_forever, daemon=True).start()
          engine.start_workers()
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: each job that was accepted is done
    eventually:
      {redis: [ZRANGE, done, 0, -1], expect: {contains_each: "{job.unique}"}, occurs: at_least_once, within: 240s}
driver: sim
rate: 4
time_limit: 15s
