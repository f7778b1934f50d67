"""A receiver of webhooks that grants credit once for each event, and the store that it uses."""

import json
import sys
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

LOCK = threading.Lock()
TABLES: dict[str, list[int]] = {"seen": [], "grants": [], "log": []}


def call_store(path: str, event: int | None = None) -> Any:
    body = None if event is None else b'{"id": %d}' % event
    with urllib.request.urlopen(sys.argv[2] + path, body, timeout=20) as response:
        return json.load(response)


def grant_once(event: int, version: str) -> bool:
    call_store("/log", event)
    if version == "race" and event in call_store("/grants"):
        return False
    if version == "marker" and not call_store("/seen?unique", event):
        return False
    return bool(call_store("/grants?unique" if version == "fixed" else "/grants", event))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.reply(200, TABLES.get(self.path[1:]))

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"]
        if self.path == "/webhook":
            version = sys.argv[3]
            self.reply(200 if grant_once(event, version) or version != "fixed" else 409, {})
            return
        table, _, is_unique = self.path[1:].partition("?")
        with LOCK:
            is_inserted = not (is_unique and event in TABLES[table])
            if is_inserted:
                TABLES[table].append(event)
        self.reply(200, is_inserted)

    def reply(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.wfile.write(
            b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n" % (status, len(body)) + body
        )


if __name__ == "__main__":
    ThreadingHTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
