title: Pottery's NextID never returns the same ID twice
description: >
  Pottery guarantees this "without a single point of failure". The three Redis servers are
  independent.
system:
  services:
    a: &redis {redis: {fsync: always}}
    b: *redis
    c: *redis
    api:
      command: [python3, ids.py, "{client}", "{a}", "{b}", "{c}"]
      replicas: 2
      files:
        ids.py: |
          import sys
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from pottery import NextID
          from redis import Redis

          masters = {Redis.from_url(url, socket_timeout=0.5) for url in sys.argv[2:]}
          ids = NextID(key="orders", masters=masters)

          class Ids(BaseHTTPRequestHandler):
              def do_POST(self):
                  Redis.from_url(sys.argv[2]).zincrby("given", 1, next(ids))
                  self.send_response(204)
                  self.end_headers()

          ThreadingHTTPServer(("", int(sys.argv[1])), Ids).serve_forever()
workload:
  operations:
    next: {post: /}
properties:
  - name: no number is given twice
    eventually: {redis: [ZRANGEBYSCORE, given, 2, +inf], service: a, expect: empty}
nemesis: {fault: kill, targets: {one_of: [b, c]}, interval: 2s}
driver: sim
time_limit: 10s
