"""A server that sends commands to Redis and inserts a row."""

import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import redis


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        for command in commands.split(";"):
            cache.execute_command(*command.split())  # type: ignore[no-untyped-call]
        db.execute("insert into t values (0)")
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    port, directory, url, commands = sys.argv[1:]
    cache = redis.Redis.from_url(url)
    db = sqlite3.connect(f"{directory}/db", isolation_level=None)
    db.executescript("pragma synchronous = extra; create table if not exists t (done)")
    HTTPServer(("", int(port)), Handler).serve_forever()
