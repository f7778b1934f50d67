title: Dramatiq completes every accepted job
description: >
  Dramatiq guarantees at-least-once delivery, and retries a failing actor 20 times. The options only
  speed up the test.
system:
  services:
    queue: {redis: {fsync: always}}
    api: &app
      command: [python3, shop.py, "{client}"]
      environment: {REDIS_URL: "{queue}", PYTHONPATH: .}
      restart: always
      files:
        shop.py: |
          import os, sys, time
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          import dramatiq
          from dramatiq.brokers.redis import RedisBroker

          broker = RedisBroker(url=os.environ["REDIS_URL"], heartbeat_timeout=5000,
                               maintenance_chance=100_000)
          dramatiq.set_broker(broker)

          @dramatiq.actor(min_backoff=500, max_backoff=2000)
          def charge(id):
              time.sleep(0.2)
              broker.client.sadd("charged", id)

          class Shop(BaseHTTPRequestHandler):
              def do_POST(self):
                  charge.send(int(self.path[1:]))
                  self.send_response(204)
                  self.end_headers()

          if __name__ == "__main__":
              ThreadingHTTPServer(("", int(sys.argv[1])), Shop).serve_forever()
    worker: {<<: *app, command: [dramatiq, shop, --processes, "1", --threads, "4"], replicas: 2}
workload:
  operations:
    order: {post: "/{id=unique}"}
properties:
  - name: each order is charged
    eventually: {redis: [SMEMBERS, charged], expect: {contains_each: "{order.id}"}, within: 60s}
nemesis: {fault: kill, targets: {one_of: [queue, worker.one]}, interval: 2s}
driver: sim
time_limit: 10s
rate: 10
