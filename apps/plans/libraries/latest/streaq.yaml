title: streaQ runs every accepted task, including dependent ones
description: >
  Its documentation calls this pessimistic execution: a task stays in the queue until it has
  succeeded or failed. `idle_timeout` only speeds up the test.
system:
  services:
    queue: {redis: {fsync: always}}
    api: &app
      command: [python3, shop.py, "{client}"]
      environment: {REDIS_URL: "{queue}", PYTHONPATH: .}
      restart: always
      files:
        shop.py: |
          import asyncio, os, sys
          from streaq import StreaqRetry, Worker

          worker = Worker(redis_url=os.environ["REDIS_URL"], idle_timeout=5)

          async def note(what, id):
              try:
                  await worker.redis.sadd(what, [id])
              except Exception as error:
                  raise StreaqRetry("no Redis", delay=1) from error

          @worker.task(max_tries=None)
          async def charge(id):
              await asyncio.sleep(0.2)
              await note("charged", id)

          @worker.task(max_tries=None)
          async def ship(id):
              await note("shipped", id)

          async def order(request):
              id = await request.json()
              charged = await charge.enqueue(id)
              await ship.enqueue(id).start(after=charged.id)
              return web.json_response(id)

          async def connected(app):
              async with worker:
                  yield

          if __name__ == "__main__":
              from aiohttp import web
              app = web.Application()
              app.cleanup_ctx.append(connected)
              app.router.add_post("/orders", order)
              web.run_app(app, port=int(sys.argv[1]))
    worker: {<<: *app, command: [streaq, run, "shop:worker"], replicas: 2}
workload:
  operations:
    order: {post: /orders, json: "{id=unique}"}
properties:
  - name: each order is charged
    eventually: {redis: [SMEMBERS, charged], expect: {contains_each: "{order.id}"}, within: 60s}
  - name: each order is shipped
    eventually: {redis: [SMEMBERS, shipped], expect: {contains_each: "{order.id}"}, within: 60s}
nemesis: {fault: kill, targets: worker.one, interval: 2s}
driver: sim
time_limit: 10s
rate: 10
