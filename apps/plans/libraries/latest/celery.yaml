title: Celery on Redis completes every accepted job, with late acknowledgements
description: >
  With `task_acks_late`, a job is acknowledged after it has run. The Redis transport redelivers a
  job that is not acknowledged within `visibility_timeout`, which is shortened here. A worker looks
  for such jobs only every 100 seconds, so `within` is long.
system:
  services:
    queue: {redis: {fsync: always}}
    api: &app
      command: [python3, shop.py, "{client}"]
      environment: {REDIS_URL: "{queue}", C_FORCE_ROOT: "yes"}
      restart: always
      files:
        shop.py: |
          import os, sys, time
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from celery import Celery
          from redis import Redis, RedisError

          app = Celery(broker=os.environ["REDIS_URL"])
          app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True,
                          broker_transport_options=dict(visibility_timeout=5))
          redis = Redis.from_url(os.environ["REDIS_URL"])

          @app.task(name="charge")
          def charge(id):
              while True:
                  time.sleep(0.2)
                  try:
                      return redis.sadd("charged", id)
                  except RedisError:
                      continue

          class Shop(BaseHTTPRequestHandler):
              def do_POST(self):
                  charge.delay(int(self.path[1:]))
                  self.send_response(204)
                  self.end_headers()

          if __name__ == "__main__":
              ThreadingHTTPServer(("", int(sys.argv[1])), Shop).serve_forever()
    worker:
      <<: *app
      command: [celery, -A, shop, worker, --concurrency, "2", --without-gossip, --without-mingle,
        --without-heartbeat]
workload:
  operations:
    order: {post: "/{id=unique}"}
properties:
  - name: each order is charged
    eventually: {redis: [SMEMBERS, charged], expect: {contains_each: "{order.id}"}, within: 240s}
nemesis: {fault: kill, targets: worker, interval: 2s}
driver: sim
time_limit: 10s
rate: 4
