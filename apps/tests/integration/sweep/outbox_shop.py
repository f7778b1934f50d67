"""Stores each order with an outbox row, which a thread sends to a provider. `BUG` breaks it."""

import json
import os
import sqlite3
import sys
import threading
import time
import urllib.request
import uuid
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer

BUG = os.environ.get("BUG", "")
STARTED = time.monotonic()
has_work = threading.Event()


def get_period() -> int:
    return int(time.monotonic() - STARTED) // 100


def execute(*statements: str) -> list[tuple[str]]:
    with closing(sqlite3.connect(f"{directory}/shop.db", timeout=30)) as db, db:
        return [row for statement in statements for row in db.execute(statement)]


def charge(order: str) -> None:
    headers = {"Content-Type": "application/json"}
    headers |= {} if BUG == "late-retry" else {"Idempotency-Key": order}
    note = f"in period {get_period()}" if BUG == "period-in-text" else ""
    body = json.dumps({"id": order, "note": note}).encode()
    urllib.request.urlopen(urllib.request.Request(f"{provider}/charges", body, headers)).close()


def relay() -> None:
    while True:
        has_work.wait(None if BUG == "stranded" else 45)
        has_work.clear()
        time.sleep(20 if BUG == "slow" else 0)
        for (order,) in execute("select id from outbox"):
            try:
                charge(order)
            except OSError:
                if BUG in ("dead-relay", "slow"):
                    return
                if BUG != "late-retry":
                    break
                threading.Timer(60, charge, [order]).start()
            execute(f"delete from outbox where id = '{order}'")


def log_periodically(table: str, interval: int) -> None:
    while True:
        time.sleep(interval)
        execute(f"insert into {table} values ('{uuid.uuid4()}')")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(202 if execute("select id from outbox") else 204)
        self.end_headers()

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"]
        try:
            execute(*(f"insert into {table} values ('{order}')" for table in ("orders", "outbox")))
        except sqlite3.IntegrityError:
            self.send_error(409)
            return
        if BUG == "period-counter":
            count = f"insert into counters values ('p{get_period()}', 1)"
            execute(f"{count} on conflict do update set orders = orders + 1")
        has_work.set()
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    port, directory, provider = sys.argv[1:]
    for name in ("orders", "outbox", "heartbeats", "reports"):
        execute(f"create table if not exists {name} (id text primary key)")
    execute("create table if not exists counters (id text primary key, orders integer)")
    threading.Thread(target=relay).start()
    for arguments in (("heartbeats", 10), ("reports", 400)):
        threading.Thread(target=log_periodically, args=arguments).start()
    HTTPServer(("", int(port)), Handler).serve_forever()
