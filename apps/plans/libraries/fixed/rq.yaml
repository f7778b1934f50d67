title: rq runs every job that it reports as queued
description: >
  For rq 0.7 and 0.8 (apps/bench/findings/fixed_upstream.yaml). Jobs accumulate, and one worker runs them
  all at the end. It starts only then, because rq makes no guarantee for the job of a worker that
  dies.
system:
  services:
    queue: {valkey: {fsync: always}}
    api:
      command: [python3, api.py, "{client}"]
      environment: {REDIS_URL: "{queue}"}
      replicas: 2
      files:
        api.py: |
          import os, sys, redis, rq
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          queue = rq.Queue(connection=redis.StrictRedis.from_url(os.environ["REDIS_URL"]))

          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  queue.enqueue("math.sqrt", 2, job_id=self.path[1:])
                  self.send_response(204)
                  self.end_headers()

          ThreadingHTTPServer(("", int(sys.argv[1])), Api).serve_forever()
        night.py: |
          import json, os, sys, redis, rq, rq.job
          store = redis.StrictRedis.from_url(os.environ["REDIS_URL"])
          worker = rq.SimpleWorker([rq.Queue(connection=store)], connection=store)
          worker.work(burst=True, logging_level="ERROR")
          ids = sorted(key.decode().split(":")[2] for key in store.keys("rq:job:*"))
          print(json.dumps([id for id in ids if rq.job.Job(id, store).is_queued]))
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: no job is still queued when a worker has nothing left to do
    eventually: {run: [python3, night.py], service: api, expect: empty, within: 2s}
time_limit: 10s
