title: Docket completes every accepted task, including delayed and concurrency-limited ones
description: Docket guarantees at-least-once delivery. `redelivery_timeout` only speeds up the test.
system:
  services:
    queue: {redis: {fsync: always}}
    shop:
      command: [python3, shop.py, "{client}"]
      environment: {REDIS_URL: "{queue}"}
      restart: always
      replicas: 2
      files:
        shop.py: |
          import asyncio, logging, os, sys
          from datetime import UTC, datetime, timedelta
          from aiohttp import web
          from docket import ConcurrencyLimit, Docket, Retry, Worker
          from redis.asyncio import Redis

          logging.basicConfig(level="INFO", format="%(asctime)s %(message)s")
          docket = Docket(url=os.environ["REDIS_URL"])
          redis = Redis.from_url(os.environ["REDIS_URL"])

          async def charge(id, customer, limit=ConcurrencyLimit("customer", 1),
                           retry=Retry(attempts=None, delay=timedelta(seconds=1))):
              await asyncio.sleep(0.2)
              await redis.sadd("charged", id)

          async def order(request):
              body = await request.json()
              when = datetime.now(UTC) + timedelta(seconds=body["wait"])
              await docket.add(charge, when=when)(body["id"], body["customer"])
              return web.Response()

          async def main():
              app = web.Application()
              app.router.add_post("/orders", order)
              runner = web.AppRunner(app, access_log=None)
              await runner.setup()
              docket.register(charge)
              async with docket, Worker(docket, redelivery_timeout=timedelta(seconds=5)) as worker:
                  await web.TCPSite(runner, port=int(sys.argv[1])).start()
                  await worker.run_forever()

          asyncio.run(main())
workload:
  operations:
    order: {post: /orders, json: {id: "{unique}", customer: "{1..3}", wait: "{0..1}"}}
properties:
  - name: each order is charged
    eventually: {redis: [SMEMBERS, charged], expect: {contains_each: "{order.id}"}, within: 60s}
nemesis: {fault: kill, targets: shop.one, interval: 2s}
driver: sim
time_limit: 10s
rate: 10
