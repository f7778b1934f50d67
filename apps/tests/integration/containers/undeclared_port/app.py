"""`front` retries a call to `ledger`, so a lost reply books an entry twice."""

import json
import sys
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

LEDGER = "http://ledger:7100/entries"
entries: list[object] = []


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_ledger = sys.argv[1] == "ledger"
        self.answer(200, json.dumps(entries).encode() if is_ledger else urlopen(LEDGER).read())

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if sys.argv[1] == "ledger":
            entries.append(json.loads(body)["id"])
            return self.answer(201)
        for _ in range(2):
            with suppress(OSError):
                return self.answer(201, urlopen(LEDGER, body, timeout=30).read())
        return self.answer(502)

    def answer(self, status: int, body: bytes = b"{}") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("", 7100), Handler).serve_forever()
