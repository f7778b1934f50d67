"""An API whose routes store a reference and pass it to a provider, each in another way."""

import json
import sqlite3
import sys
import threading
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import Request, urlopen

BATCH_SIZE = 10


def execute(statement: str, *values: str) -> list[tuple[str]]:
    with closing(sqlite3.connect(f"{data}/app.db", timeout=30)) as db, db:
        return db.execute(statement, values).fetchall()


def call(path: str, reference: str) -> None:
    urlopen(Request(provider + path, b"", {"Idempotency-Key": reference}), timeout=2).close()


def relay_mails() -> None:
    """Send one batch at a time, but delete all the mails that were waiting."""
    while True:
        time.sleep(2)
        references = [reference for (reference,) in execute("select reference from mails")]
        with suppress(OSError):
            for reference in references[:BATCH_SIZE]:
                call("/send", reference)
            for reference in references:
                execute("delete from mails where reference = ?", reference)


def take_tip(reference: str) -> bool:
    try:
        call("/charges", reference)
    except OSError:
        return False
    execute("insert into tips values (?)", reference)
    return True


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        reference = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"]
        is_accepted = True
        if self.path == "/mails":
            execute("insert into mails values (?)", reference)
        elif self.path == "/orders":  # Nothing recovers an order that was not charged.
            execute("insert into orders values (?)", reference)
            call("/charges", reference)
        else:
            is_accepted = take_tip(reference)
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"accepted": is_accepted, "ok": is_accepted}).encode())


if __name__ == "__main__":
    port, data, provider = sys.argv[1:]
    for table in ("orders", "mails", "tips"):
        execute(f"create table if not exists {table} (reference text)")
    threading.Thread(target=relay_mails).start()
    HTTPServer(("", int(port)), Handler).serve_forever()
