"""An HTTP server with a queue, a counter, a bank and a lock: `python services.py ADDRESS PORT`.

The environment variable BUG names the service that misbehaves.
"""

import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock

LEASE_S = 2
BUG = os.environ.get("BUG", "")
STATE_LOCK = Lock()
jobs: list[int] = []
counter = {"value": 0, "asked": 0}
accounts = dict.fromkeys(range(8), 100)
lock = {"token": 0, "until": 0.0}


def should_inject_bug(name: str) -> bool:
    """Return True on every fifth call, if BUG names this service."""
    counter["asked"] += 1
    return name == BUG and counter["asked"] % 5 == 0


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        size = int(self.headers.get("Content-Length", 0))
        body = json.loads(self.rfile.read(size) or "null")
        with STATE_LOCK:
            status, response = getattr(self, self.path.strip("/"))(body)
        data = json.dumps(response).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def push(self, body: dict) -> tuple:
        if not should_inject_bug("queue"):
            jobs.append(body["job"])
        return 201, {}

    def pop(self, body: None) -> tuple:
        return (200, {"job": jobs.pop(0)}) if jobs else (404, {"error": "empty"})

    def increment(self, body: None) -> tuple:
        if not should_inject_bug("counter"):
            counter["value"] += 1
        return 200, {"value": counter["value"]}

    def value(self, body: None) -> tuple:
        return 200, {"value": counter["value"]}

    def pay(self, body: dict) -> tuple:
        if accounts[body["from"]] < body["amount"]:
            return 409, {"error": "too little money"}
        accounts[body["from"]] -= body["amount"]
        accounts[body["to"]] += 0 if should_inject_bug("bank") else body["amount"]
        return 200, {}

    def balances(self, body: None) -> tuple:
        return 200, [{"id": name, "balance": money} for name, money in accounts.items()]

    def lock(self, body: None) -> tuple:
        if lock["until"] > time.monotonic() and not should_inject_bug("lock"):
            return 423, {"error": "locked"}
        lock.update(token=lock["token"] + 1, until=time.monotonic() + LEASE_S)
        return 200, {"token": lock["token"]}

    def unlock(self, body: dict) -> tuple:
        if body["token"] != lock["token"]:
            return 409, {"error": "not yours"}
        lock["until"] = 0
        return 200, {}

    def log_message(self, *args: object) -> None:
        pass


ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
