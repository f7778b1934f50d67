"""A shop whose worker loads each order before it ships it."""

import logging
import time

from common import FIXED, cache, connect, main, process_next_job, relay_outbox, ship
from flask import Flask, request

app = Flask(__name__)


@app.post("/orders")
def create_order():
    order_id = request.json["id"]
    with connect() as db, db.transaction():
        db.execute("insert into orders values (%s)", [order_id])
        if FIXED:
            db.execute("insert into outbox values (%s)", [order_id])
        else:
            cache.rpush("jobs", order_id)
    return {"id": order_id}, 201


def ship_if_exists(db, order_id):
    if not FIXED:
        time.sleep(0.4)  # The usual workaround: give the transaction time to commit.
    if db.execute("select id from orders where id = %s", [order_id]).fetchone():
        ship(db, order_id)
    else:
        logging.warning("skipping order %s, which does not exist", order_id)


def work(db):
    if FIXED:
        relay_outbox(db)
    process_next_job(db, ship_if_exists)


if __name__ == "__main__":
    main(app, work)
