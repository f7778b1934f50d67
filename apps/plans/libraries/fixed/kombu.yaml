title: Celery's workers resume consuming jobs after a fault
description: >
  For Celery 5 on kombu (apps/bench/findings/fixed_upstream.yaml). Its documentation says that workers
  reconnect after they lose their broker. Jobs that are in progress during a fault may be lost.
system:
  services:
    queue: {valkey: {fsync: always}}
    worker: &app
      command: [celery, -A, app, worker, --concurrency, "2"]
      environment: {REDIS_URL: "{queue}", C_FORCE_ROOT: "yes"}
      restart: always
      files:
        app.py: |
          import os, sys, celery, redis
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          app = celery.Celery(broker=os.environ["REDIS_URL"])
          app.conf.broker_connection_retry_on_startup = True
          store = redis.from_url(os.environ["REDIS_URL"])

          @app.task(name="note")
          def note(id):
              store.sadd("done", id)

          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  note.delay(self.path[1:])
                  self.send_response(204)
                  self.end_headers()

          if __name__ == "__main__":
              ThreadingHTTPServer(("", int(sys.argv[1])), Api).serve_forever()
    api: {<<: *app, command: [python3, app.py, "{client}"]}
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: no job is left waiting
    eventually: {redis: [LLEN, celery], expect: 0, within: 60s}
time_limit: 15s
rate: 4
concurrency: 2
