title: RQ completes every accepted job that may be retried
description: >
  A job whose worker died is abandoned, and is then retried if it has retries left. That takes at
  least a minute, so `within` is long. The worker's options only speed up the test.
system:
  services:
    queue: {redis: {fsync: always}}
    api: &app
      command: [python3, shop.py, "{client}"]
      environment: {RQ_REDIS_URL: "{queue}"}
      restart: always
      files:
        shop.py: |
          import os, sys, time
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from redis import Redis
          from rq import Queue, Retry

          redis = Redis.from_url(os.environ["RQ_REDIS_URL"])
          queue = Queue(connection=redis)

          def charge(id):
              time.sleep(0.2)
              redis.sadd("charged", id)

          class Shop(BaseHTTPRequestHandler):
              def do_POST(self):
                  queue.enqueue("shop.charge", int(self.path[1:]), retry=Retry(max=9))
                  self.send_response(204)
                  self.end_headers()

          if __name__ == "__main__":
              ThreadingHTTPServer(("", int(sys.argv[1])), Shop).serve_forever()
    worker:
      <<: *app
      command: [rq, worker, --worker-ttl, "20", --maintenance-interval, "5",
        --job-monitoring-interval, "1"]
workload:
  operations:
    order: {post: "/{id=unique}"}
properties:
  - name: each order is charged
    eventually: {redis: [SMEMBERS, charged], expect: {contains_each: "{order.id}"}, within: 240s}
nemesis: {fault: kill, targets: worker, interval: 2s}
driver: sim
time_limit: 10s
rate: 2
