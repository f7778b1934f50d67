"""A relay that sends the orders in the outbox to the warehouse."""

import asyncio
import logging
import os

import httpx
from common import FIXED, create_pool

warehouse = httpx.AsyncClient(base_url=os.environ["WAREHOUSE_URL"], timeout=5)


async def relay(pool):
    if FIXED:
        rows = await pool.fetch("select id, order_id from outbox order by id")
    else:
        rows = await pool.fetch(
            "select id, order_id from outbox where id > (select last_id from relay) order by id"
        )
    for row_id, order_id in rows:
        response = await warehouse.post(
            "/shipments", json={"order": order_id}, headers={"Idempotency-Key": str(row_id)}
        )
        shipment = response.raise_for_status().json()["id"]
        await pool.execute("update orders set shipment = $1 where id = $2", shipment, order_id)
        if FIXED:
            await pool.execute("delete from outbox where id = $1", row_id)
        else:
            await pool.execute("update relay set last_id = $1", row_id)


async def main():
    async with create_pool() as pool:
        while True:
            try:
                await relay(pool)
            except Exception as error:
                logging.warning("retrying: %r", error)
                await pool.expire_connections()  # The server may have become a replica.
            await asyncio.sleep(1)


if __name__ == "__main__":
    asyncio.run(main())
