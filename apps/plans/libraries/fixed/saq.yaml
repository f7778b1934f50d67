title: saq's workers resume consuming jobs after a fault
description: For saq 0.16 on PostgreSQL (apps/bench/findings/fixed_upstream.yaml).
system:
  services:
    db: postgres
    worker: &app
      command: [python3, app.py, worker]
      environment: {DATABASE_URL: "{db}"}
      restart: always
      files:
        app.py: |
          import asyncio, os, sys, saq
          queue = saq.Queue.from_url(os.environ["DATABASE_URL"])

          async def note(context, *, id):
              await asyncio.sleep(0.02)

          async def answer(reader, writer):
              try:
                  request = await reader.readuntil(b"\r\n\r\n")
                  await queue.enqueue("note", id=request.split()[1].decode())
                  writer.write(b"HTTP/1.0 204 Queued\r\n\r\n")
              finally:
                  writer.close()

          async def main(role):
              await queue.connect()
              if role == "worker":
                  await saq.Worker(queue, [note], concurrency=2).start()
              else:
                  await (await asyncio.start_server(answer, "0.0.0.0", role)).serve_forever()

          asyncio.run(main(sys.argv[1]))
    api: {<<: *app, command: [python3, app.py, "{client}"], depends_on: worker}
workload:
  operations:
    job: {post: "/{unique}"}
properties:
  - name: no job is left waiting
    eventually: {sql: "select count(*) from saq_jobs where status = 'queued'", expect: 0, within: 30s}
time_limit: 10s
rate: 4
concurrency: 2
