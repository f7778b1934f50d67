title: DBOS completes every workflow that was started
system:
  services:
    db: postgres
    app:
      command: [python3, app.py, "{client}"]
      environment: {DATABASE_URL: "{db}"}
      restart: always
      files:
        app.py: |
          import os, sys, time
          from dbos import DBOS, SetWorkflowID
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          DBOS(config=dict(name="app", database_url=os.environ["DATABASE_URL"],
                           sys_db_name="postgres", run_admin_server=False))
          @DBOS.step()
          def step():
              time.sleep(0.5)
          @DBOS.workflow()
          def order():
              step()
              step()
          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  with SetWorkflowID(self.path[1:]):
                      DBOS.start_workflow(order)
                  self.send_response(204)
                  self.end_headers()
          DBOS.launch()
          ThreadingHTTPServer(("", int(sys.argv[1])), Api).serve_forever()
workload:
  operations:
    order: {post: "/{unique}"}
properties:
  - name: each workflow that was started succeeds
    eventually:
      sql: select workflow_uuid from dbos.workflow_status where status = 'SUCCESS'
      expect: {contains_each: "{order.unique}"}
      within: 120s
driver: sim
rate: 2
time_limit: 15s
