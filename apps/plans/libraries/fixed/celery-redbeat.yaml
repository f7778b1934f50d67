title: Only one of several RedBeat schedulers sends each task
description: >
  Each reminder is due once, five seconds after it is created. No worker consumes Celery's queue, so
  it holds every task that was sent. The schedulers' Redis timeout is two seconds.
system:
  services:
    queue: {valkey: {fsync: always}}
    api: &app
      command: [python3, app.py, "{client}"]
      environment: {QUEUE_URL: "{queue}"}
      restart: always
      files:
        app.py: |
          import datetime, json, os, sys, celery, redis
          from http.server import BaseHTTPRequestHandler, HTTPServer
          from redbeat import RedBeatSchedulerEntry, schedules
          app = celery.Celery("app", broker=os.environ["QUEUE_URL"])
          app.conf.update(beat_max_loop_interval=2, redbeat_lock_timeout=30,
                          redbeat_redis_url=os.environ["QUEUE_URL"] + "?socket_timeout=2")
          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  id = self.path[1:]
                  once = schedules.rrule("SECONDLY", app.now() + datetime.timedelta(seconds=5), count=1)
                  RedBeatSchedulerEntry(id, "remind", once, args=[id], app=app).save()
                  self.answer(id)
              def do_GET(self):
                  queued = redis.from_url(os.environ["QUEUE_URL"]).lrange("celery", 0, -1)
                  tasks = [json.loads(message)["headers"] for message in queued]
                  self.answer([*dict((t["id"], t["argsrepr"].strip("[']")) for t in tasks).values()])
              def answer(self, value):
                  self.send_response(200)
                  self.end_headers()
                  self.wfile.write(json.dumps(value).encode())
          if __name__ == "__main__":
              HTTPServer(("", int(sys.argv[1])), Api).serve_forever()
    beat: {<<: *app, command: [celery, -A, app, beat, -S, redbeat.RedBeatScheduler], replicas: 2}
workload:
  operations:
    reminder: {post: "/{unique}"}
properties:
  - name: no reminder is sent twice
    always: {get: /sent, expect: {contains_each: "{reminder.unique}"}, occurs: at_most_once}
driver: sim
rate: 2
time_limit: 20s
