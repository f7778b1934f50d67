"""A ticket shop: `ticket_server.py PORT`. BUG names a defect, and LOGIN the only tenant."""

from __future__ import annotations

import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

BUG = os.getenv("BUG")
TOKEN = "example-4f9a1c7e"
prices: dict[int, int] = {}
takings: list[int] = []
EXPIRES_AT = time.monotonic() + float(os.getenv("LIFETIME", "inf"))


def route(method: str, path: str, body: Any) -> tuple[int, Any]:
    if time.monotonic() >= EXPIRES_AT:
        prices.clear()
    if path == "/takings":
        return 200, {"takings": sum(takings)}
    if method == "POST":
        takings.append(body["price"] * (2 if BUG == "overcharges" else 1))
        if BUG != "drops" or body["id"] % 3:
            prices[body["id"]] = takings[-1]
        return 201, {"id": body["id"]}
    if path == "/tickets":
        return 200, {"tickets": [{"id": ticket} for ticket in prices]}
    ticket = int(path.rpartition("/")[2])
    if ticket not in prices:
        return 404, {}
    price = prices.pop(ticket) if method == "DELETE" and BUG != "keeps" else prices[ticket]
    return 200, {"id": ticket, "price": price}


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        credentials = self.headers.get_all("X-Tenant"), self.headers.get_all("Authorization")
        if self.path == "/login":
            is_valid = credentials == ([os.environ["LOGIN"]], None)
            status, answer = (200, {"token": TOKEN}) if is_valid else (400, {})
        elif "LOGIN" in os.environ and credentials != ([os.environ["LOGIN"]], [TOKEN]):
            status = 401
            answer = {}
        else:
            status, answer = route(self.command, self.path, body)
        data = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_POST = do_DELETE = respond


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
