"""A service that accepts shipping requests into a Redis queue."""

from common import FIXED, cache, main, process_next_job, ship
from flask import Flask, request

app = Flask(__name__)


@app.post("/orders")
def create_order():
    cache.rpush("jobs", request.json["id"])
    return {"id": request.json["id"]}, 202


def work(db):
    if FIXED:
        process_next_job(db, ship)
    elif job := cache.blpop("jobs", 2):
        ship(db, int(job[1]))


if __name__ == "__main__":
    main(app, work)
