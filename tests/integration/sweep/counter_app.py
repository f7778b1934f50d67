"""A server that sends commands to Redis and inserts a row. A periodic job may update the rows."""

import sqlite3
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import redis


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        for command in commands.split(";"):
            cache.execute_command(*command.split())  # type: ignore[no-untyped-call]
        db.execute("insert into t values (0)")
        self.send_response(204)
        self.end_headers()


def finish_rows() -> None:
    while True:
        time.sleep(int(interval_s))
        db.execute("update t set done = 1")


if __name__ == "__main__":
    port, directory, url, commands, interval_s = sys.argv[1:]
    cache = redis.Redis.from_url(url)
    db = sqlite3.connect(f"{directory}/db", isolation_level=None, check_same_thread=False)
    db.executescript("pragma synchronous = extra; create table if not exists t (done)")
    threading.Thread(target=finish_rows, daemon=True).start()
    HTTPServer(("", int(port)), Handler).serve_forever()
