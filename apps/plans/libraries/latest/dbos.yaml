title: DBOS completes every accepted workflow, and delivers each message once
description: A workflow resumes from its last step when its process restarts.
system:
  services:
    db: postgres
    shop:
      command: [python3, shop.py, "{client}", "{node}"]
      environment: {DATABASE_URL: "{db}"}
      restart: always
      replicas: 2
      files:
        shop.py: |
          import os, sys
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from dbos import DBOS

          DBOS(config={"name": "shop", "system_database_url": os.environ["DATABASE_URL"],
                       "executor_id": sys.argv[2], "application_version": "1"})

          @DBOS.workflow()
          def charge(id, order):
              DBOS.sleep(0.2)
              DBOS.send(order, id)

          @DBOS.workflow()
          def order(id):
              DBOS.enqueue_workflow("charges", charge, id, DBOS.workflow_id).get_result()
              if DBOS.recv(timeout_seconds=3600) == id and DBOS.recv(timeout_seconds=0) is None:
                  DBOS.set_event(str(id), "done")

          class Shop(BaseHTTPRequestHandler):
              def do_POST(self):
                  DBOS.start_workflow(order, int(self.path[1:]))
                  self.send_response(204)
                  self.end_headers()

          DBOS.launch()
          DBOS.register_queue("charges")
          ThreadingHTTPServer(("", int(sys.argv[1])), Shop).serve_forever()
workload:
  operations:
    order: {post: "/{id=unique}"}
properties:
  - name: each order is done
    eventually: {sql: select key from dbos.workflow_events, expect: {contains_each: "{order.id}"}, within: 90s}
nemesis: {fault: kill, targets: {one_of: [db, shop.one]}, interval: 3s}
driver: sim
time_limit: 10s
rate: 3
