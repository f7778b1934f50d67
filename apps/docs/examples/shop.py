"""An online shop that uses PostgreSQL and Redis. It does not depend on Weaklink.

    python3 shop.py tables        create the tables
    python3 shop.py serve PORT    serve the API: POST /orders {"id": 7, "item": 3}, GET /orders/7
    python3 shop.py work NAME     run a worker, which charges orders and sends emails
    python3 shop.py audit         exit with an error if the stock does not match the orders

DATABASE_URL and REDIS_URL are the addresses of the servers. BUG is a comma-separated list of
seeded bugs to enable, such as lost,twice. LISTEN_ADDRESS is where the API listens.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys

import asyncpg
import redis.asyncio

BUGS = os.environ.get("BUG", "").split(",")
ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, redis.exceptions.RedisError)
TABLES = """
create table items (id int primary key, stock int);
create table accounts (name text primary key, balance int);
create table orders (id int primary key, item int, invoice int);
create table charges (order_id int);
create table mails (order_id int primary key);
create sequence invoices;
-- Item 5 sells out early. The others last, so that orders succeed during every fault.
insert into items values (1, 250000), (2, 250000), (3, 250000), (4, 250000), (5, 10);
insert into accounts values ('customers', 100000), ('shop', 0);
"""
PAY = "update accounts set balance = balance + $1 where name = $2"
local_orders: dict[int, int] = {}


class Shop:
    """The shop's operations on the database and the job queue."""

    def __init__(self, database: asyncpg.Pool, queue: redis.asyncio.Redis) -> None:
        self.database = database
        self.queue = queue

    async def place_order(self, order: int, item: int) -> None:
        """Reduce the stock, assign an invoice number, and enqueue a job for a worker."""
        async with self.database.acquire() as connection, connection.transaction():
            await connection.execute("lock table orders in exclusive mode")
            if "gap" in BUGS:  # A rollback does not undo nextval().
                invoice = await connection.fetchval("select nextval('invoices')")
            else:
                invoice = await connection.fetchval("select count(*) + 1 from orders")
            stock = await connection.fetchval("select stock from items where id = $1", item)
            if stock == 0 and "oversold" not in BUGS:
                raise LookupError("sold out")
            if "unbooked" not in BUGS or order % 9:
                await connection.execute("update items set stock = stock - 1 where id = $1", item)
            await connection.execute("insert into orders values ($1, $2, $3)", order, item, invoice)
        local_orders[order] = item
        if "miscounted" in BUGS:
            count = int(await self.queue.get("ordered") or 0)
            await asyncio.sleep(0.05)
            await self.queue.set("ordered", count + 1)
        else:
            await self.queue.incr("ordered")
        await self.queue.lpush("jobs", order)
        if "twice" in BUGS and order % 10 == 0:  # Imitate a retry after a lost response.
            await self.queue.lpush("jobs", order)

    async def get_ordered_item(self, order: int) -> int | None:
        if "forgetful" in BUGS:
            return local_orders.get(order)
        return await self.database.fetchval("select item from orders where id = $1", order)

    async def charge(self, order: int) -> None:
        """Charge an order and send an email exactly once, even if the job is retried."""
        async with self.database.acquire() as connection:
            async with connection.transaction():
                await connection.execute("lock table charges in exclusive mode")
                is_charged = "select 1 from charges where order_id = $1"
                if "twice" in BUGS or not await connection.fetchval(is_charged, order):
                    await connection.execute("insert into charges values ($1)", order)
                    await connection.execute(PAY, -1, "customers")
                    if "money" not in BUGS or order % 9:
                        await connection.execute(PAY, 1, "shop")
            mail = "insert into mails values ($1) on conflict do nothing returning 1"
            if await connection.fetchval(mail, order) or "twice" in BUGS:
                await self.queue.rpush("mails", order)

    async def run_worker(self, name: str) -> None:
        """Process jobs forever. A job stays in this worker's pending list until it is complete."""
        pending_list = f"jobs of {name}"
        while True:
            try:
                while "lost" not in BUGS and await self.queue.lmove(pending_list, "jobs"):
                    pass  # Requeue the jobs that were interrupted.
                while True:
                    await self.process_job(pending_list)
            except ERRORS as error:
                print(repr(error), flush=True)
                await asyncio.sleep(0.2)

    async def process_job(self, pending_list: str) -> None:
        if "lost" in BUGS:
            order = (await self.queue.brpop("jobs"))[1]
        else:
            order = await self.queue.blmove("jobs", pending_list, 0)
        if "lazy" in BUGS and int(order) % 9 == 0:
            await asyncio.sleep(0.1)
            await self.queue.lmove(pending_list, "jobs")
            return
        await self.charge(int(order))
        await self.queue.lrem(pending_list, 1, order)

    async def handle_request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        request = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        method, path, _ = request.split(maxsplit=2)
        size = int(request.partition("content-length: ")[2].split()[0]) if method == "post" else 0
        body = json.loads(await reader.readexactly(size) or "{}")
        status = 200
        response = {}
        try:
            if method == "post":
                await self.place_order(body["id"], body["item"])
                status = 201
            elif path.startswith("/orders/"):
                response = {"item": await self.get_ordered_item(int(path.rpartition("/")[2]))}
        except LookupError as error:
            status = 409
            response = {"error": str(error)}
        except ERRORS as error:
            status = 500
            response = {"error": repr(error)}
        text = json.dumps(response)
        head = f"HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {len(text)}\r\n\r\n"
        writer.write((head + text).encode())
        writer.close()


async def main(command: str, argument: str = "") -> None:
    """Run the program that `command` names."""
    url = os.environ["DATABASE_URL"]
    timeouts = {"timeout": 2, "command_timeout": 3}
    # If a worker dies during a partition, PostgreSQL does not notice, and would keep its locks.
    limits = {"idle_in_transaction_session_timeout": "5s"}
    database = await asyncpg.create_pool(
        url, min_size=1, max_size=5, server_settings=limits, **timeouts
    )
    queue = redis.asyncio.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
    shop = Shop(database, queue)
    if command == "tables":
        await database.execute(TABLES)
    elif command == "audit":
        sold = await database.fetchval("select 1000010 - sum(stock) from items")
        ordered = await database.fetchval("select count(*) from orders")
        sys.exit(f"{sold} items were sold, and {ordered} ordered" if sold != ordered else 0)
    elif command == "serve":
        host = os.environ.get("LISTEN_ADDRESS", "127.0.0.1")
        server = await asyncio.start_server(shop.handle_request, host, int(argument))
        await server.serve_forever()
    else:
        await shop.run_worker(argument)


asyncio.run(main(*sys.argv[1:]))
