"""Connections, the job queue and the entry point of the Flask applications."""

import logging
import os
import sys
import time

import psycopg
import redis

FIXED = {"buggy": False, "fixed": True}[os.environ["VERSION"]]
cache = redis.from_url(os.environ["REDIS_URL"], socket_timeout=5, decode_responses=True)


def connect():
    return psycopg.connect(
        os.environ["DATABASE_URL"],
        autocommit=True,
        connect_timeout=5,
        keepalives_idle=10,
        keepalives_interval=5,
        tcp_user_timeout=30_000,
    )


def run_forever(step):
    """Call `step` repeatedly with a database connection, and reconnect after an error."""
    while True:
        try:
            with connect() as db:
                while True:
                    step(db)
        except (psycopg.Error, redis.RedisError) as error:
            logging.warning("reconnecting: %s", error)
            cache.connection_pool.disconnect()  # The server may have become a replica.
            time.sleep(1)


def process_next_job(db, handler):
    """Run one job, which stays in Redis until it is done. There must be only one worker."""
    job = cache.lindex("active", 0) or cache.blmove("jobs", "active", 2)
    if job:
        handler(db, int(job))
        cache.lrem("active", 1, job)


def relay_outbox(db):
    """Enqueue a job for each row of the outbox, at least once."""
    for (order_id,) in db.execute("select order_id from outbox order by order_id").fetchall():
        cache.rpush("jobs", order_id)
        db.execute("delete from outbox where order_id = %s", [order_id])


def ship(db, order_id):
    db.execute("insert into shipments values (%s) on conflict do nothing", [order_id])


def reconnect_after_failover(error):
    cache.connection_pool.disconnect(inuse_connections=False)
    return str(error), 503


def main(app, work=None):
    """Run the role that the command line names: `worker`, or `api HOST PORT`."""
    if sys.argv[1] == "worker":
        run_forever(work)
    else:
        app.register_error_handler(redis.ReadOnlyError, reconnect_after_failover)
        app.run(sys.argv[2], int(sys.argv[3]))
