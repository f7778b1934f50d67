"""An API with sessions, whose routes have known bugs. Files in `switches` alter it."""

import json
import sqlite3
import sys
import time
import uuid
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

SCHEMA = (
    "create table if not exists sessions (token text)",
    "create table if not exists orders (id integer primary key, item text)",
    "create table if not exists coupons (code text)",
    "create table if not exists users as select 'old' as password",
)
sessions_in_memory: set[str] = set()


def is_on(switch: str) -> bool:
    return Path(switches, switch).exists()


def execute(statement: str, *values: str) -> list[tuple[str]]:
    with closing(sqlite3.connect(f"{data}/app.db", timeout=30)) as db, db:
        return db.execute(statement, values).fetchall()


def call(path: str, key: str = "") -> None:
    headers = {"Idempotency-Key": key} if key else {}
    urlopen(Request(provider + path, b"", headers), timeout=30).close()


def get_day() -> str:
    return "tuesday" if is_on("next-day") else "monday"


def log_in() -> str:
    token = f"{get_day()}-{uuid.uuid4()}"
    if is_on("sessions-in-memory"):
        sessions_in_memory.add(token)
    else:
        execute("insert into sessions values (?)", token)
    return token


def is_valid(token: str) -> bool:
    is_stored = bool(execute("select 1 from sessions where token = ?", token))
    return token.startswith(get_day()) and (is_stored or token in sessions_in_memory)


def place_order() -> int:
    """Store an order, and charge it. The retry of the charge forgets its idempotency key."""
    execute("insert into orders (item) values ('book')")
    if is_on("slow-order"):
        time.sleep(3)
        execute("update orders set item = 'wrapped book'")
    key = str(uuid.uuid4())
    try:
        call("/charges", key)
    except OSError:
        call("/charges", key if is_on("fixed") else "")
        if is_on("flaky"):
            Path(switches, "fixed").touch()
    return 201


def redeem_coupon() -> int:
    """Grant a credit once. Another request can come between the check and the insert."""
    with closing(sqlite3.connect(f"{data}/app.db", timeout=30)) as db, db:
        if is_on("fixed"):
            db.execute("begin immediate")
        if db.execute("select 1 from coupons").fetchall():
            return 409
        call("/credits")
        db.execute("insert into coupons values ('welcome')")
    return 201


def change_password(password: str) -> int:
    """Store a password. The other sessions stay valid if the call fails."""
    execute("update users set password = ?", password)
    call("/revoke")
    return 200


class Handler(BaseHTTPRequestHandler):
    def reply(self, status: int, body: object = None) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def do_GET(self) -> None:
        self.reply(200, log_in())

    def do_POST(self) -> None:
        if not is_valid(self.headers["Authorization"]):
            self.reply(303)  # To the login page. Unlike 401, this looks like any other failure.
        elif self.path == "/orders":
            self.reply(place_order())
        else:
            self.reply(redeem_coupon())

    def do_PUT(self) -> None:
        status = 500
        with suppress(OSError):
            status = change_password(f"set by {self.command}")
        self.reply(status)

    def do_PATCH(self) -> None:
        self.do_PUT()


if __name__ == "__main__":
    port, data, provider, switches = sys.argv[1:]
    while is_on("slow-start"):
        sys.stderr.write("waiting for the license server\n")
        time.sleep(60)
    for definition in SCHEMA:
        execute(definition)
    ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
