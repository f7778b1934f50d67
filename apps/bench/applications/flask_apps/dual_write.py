"""A shop that stores orders in PostgreSQL, and ships them in a background job."""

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
    if not FIXED:
        cache.rpush("jobs", order_id)
    return {"id": order_id}, 201


def work(db):
    if FIXED:
        relay_outbox(db)
    process_next_job(db, ship)


if __name__ == "__main__":
    main(app, work)
