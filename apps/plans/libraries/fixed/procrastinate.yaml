title: procrastinate runs jobs that share a lock sequentially
description: >
  For procrastinate 0.2 to 0.11, with psycopg2 (apps/bench/findings/fixed_upstream.yaml). Its
  documentation says that jobs with the same lock never run concurrently, and run in the order in
  which they were deferred.
system:
  services:
    db: {postgres: {setup: "create table ran (id int, began float, ended float)"}}
    schema: &app
      command: [python3, app.py, schema]
      oneshot: true
      environment: {DATABASE_URL: "{db}"}
      files:
        app.py: |
          import asyncio, json, os, sys, time, procrastinate as p, psycopg2
          from http.server import BaseHTTPRequestHandler, HTTPServer
          asyncio.futures.TimeoutError = asyncio.TimeoutError  # Idle workers need it, as in Python 3.7.
          url = os.environ["DATABASE_URL"]
          is_old = hasattr(p, "PostgresJobStore")
          if is_old:
              app = p.App(job_store=p.PostgresJobStore(dsn=url))
          else:
              app = p.App(connector=p.AiopgConnector(dsn=url))

          @app.task(name="book")
          def book(id):
              began = time.time()
              time.sleep(0.02)
              with books, books.cursor() as cursor:
                  cursor.execute("insert into ran values (%s, %s, %s)", (id, began, time.time()))

          class Api(BaseHTTPRequestHandler):
              def do_POST(self):
                  job = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                  try:
                      book.configure(lock=job["account"]).defer(id=job["id"])
                  except Exception:
                      sys.exit("the database is gone")
                  self.send_response(204)
                  self.end_headers()

          if sys.argv[1] == "schema":
              app.migrator.migrate() if is_old else app.schema_manager.apply_schema()
          elif sys.argv[1] == "worker":
              books = psycopg2.connect(url)
              app.run_worker()
          else:
              HTTPServer(("", int(sys.argv[1])), Api).serve_forever()
    api: &node {<<: *app, command: [python3, app.py, "{client}"], oneshot: false, depends_on: schema,
      restart: always}
    worker: {<<: *node, command: [python3, app.py, worker], replicas: 3}
workload:
  operations:
    job: {post: /, json: {id: "{unique}", account: "{ann|bob}"}}
properties:
  - name: jobs with one lock never run at once
    always:
      sql: >-
        with done as (select j.id, lock, began, ended from ran
          join procrastinate_jobs j on ran.id = (args->>'id')::int)
        select a.id, b.id from done a join done b using (lock)
        where a.id < b.id and a.began < b.ended and b.began < a.ended
      expect: empty
      every: 5s
  - name: jobs with one lock run in order
    always:
      sql: >-
        with done as (select j.id, lock, began, ended from ran
          join procrastinate_jobs j on ran.id = (args->>'id')::int)
        select a.id, b.id from done a join done b using (lock)
        where a.id < b.id and b.ended <= a.began
      expect: empty
      every: 5s
time_limit: 10s
