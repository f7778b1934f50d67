title: Taskiq with RedisStreamBroker completes every accepted job
description: >
  Its README recommends RedisStreamBroker when "data durability is required". `idle_timeout` only
  speeds up the test.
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
          from aiohttp import web
          from redis.asyncio import Redis, RedisError
          from taskiq_redis import RedisStreamBroker

          broker = RedisStreamBroker(os.environ["REDIS_URL"], idle_timeout=5000, consumer_id="0")
          redis = Redis.from_url(os.environ["REDIS_URL"])

          @broker.task(task_name="charge")
          async def charge(id):
              while True:
                  await asyncio.sleep(0.2)
                  try:
                      return await redis.sadd("charged", id)
                  except RedisError:
                      continue

          async def order(request):
              await charge.kiq(await request.json())
              return web.Response()

          if __name__ == "__main__":
              app = web.Application()
              app.on_startup.append(lambda app: broker.startup())
              app.router.add_post("/orders", order)
              web.run_app(app, port=int(sys.argv[1]))
    worker: {<<: *app, command: [taskiq, worker, "shop:broker", --workers, "1"], replicas: 2}
workload:
  operations:
    order: {post: /orders, json: "{id=unique}"}
properties:
  - name: each order is charged
    eventually: {redis: [SMEMBERS, charged], expect: {contains_each: "{order.id}"}, within: 60s}
nemesis: {fault: kill, targets: worker.one, interval: 2s}
driver: sim
time_limit: 10s
rate: 10
