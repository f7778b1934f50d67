"""A shop whose API stores orders, and whose worker charges them. It can charge an order twice.

Usage: shop.py migrate | serve PORT | work
"""

import asyncio
import json
import logging
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

import asyncpg

DATABASE_URL = os.environ["DATABASE_URL"]
SCHEMA = """
create table if not exists stock (item text primary key, count int not null);
create table if not exists orders (id serial primary key, item text, paid bool default false);
create table if not exists analytics (id serial primary key, event text);
insert into stock values ('book', 100000) on conflict do nothing;
"""


async def with_database(function, *arguments):
    db = await asyncpg.connect(DATABASE_URL, timeout=5, command_timeout=5)
    try:
        return await function(db, *arguments)
    finally:
        db.terminate()


async def create_order(db, item):
    async with db.transaction():
        await db.execute("update stock set count = count - 1 where item = $1", item)
        return await db.fetchrow("insert into orders (item) values ($1) returning *", item)


async def read_order(db, order_id):
    return await db.fetchrow("select * from orders where id = $1", int(order_id))


class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.respond(201, create_order, body["item"])

    def do_GET(self):
        self.respond(200, read_order, self.path.removeprefix("/orders/"))

    def respond(self, status, function, argument):
        try:
            order = asyncio.run(with_database(function, argument))
            status = status if order else 404
        except Exception:
            logging.exception("the request failed")
            status = 500
            order = None
        body = json.dumps(dict(order or {})).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def charge(order_id):
    body = json.dumps({"order": order_id, "amount": 20}).encode()
    headers = {"Content-Type": "application/json"}
    urlopen(Request(f"{os.environ['PAYMENTS_URL']}/charges", body, headers), timeout=5).close()


async def charge_orders(db):
    while True:
        for order in await db.fetch("select id from orders where not paid"):
            charge(order["id"])
            await db.execute("update orders set paid = true where id = $1", order["id"])
            await db.execute("insert into analytics (event) values ('sale')")
        await asyncio.sleep(0.1)


async def work():
    while True:
        try:
            await with_database(charge_orders)
        except Exception:
            logging.exception("cannot charge the orders")
            await asyncio.sleep(0.2)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["migrate"]:
            asyncio.run(with_database(lambda db: db.execute(SCHEMA)))
        case ["serve", port]:
            address = os.environ.get("LISTEN_ADDRESS", "127.0.0.1"), int(port)
            ThreadingHTTPServer(address, Api).serve_forever()
        case ["work"]:
            asyncio.run(work())
        case _:
            sys.exit(__doc__)
