"""A small replicated key-value store with an HTTP API. It does not depend on Weaklink.

    python3 kvd.py --id n1 --listen 127.0.0.1:8001 --peers n2=127.0.0.1:8002 --data DIR [--bug BUG]

The node whose name sorts first is the primary. The other nodes forward requests to it.
`--bug` enables a seeded bug:

    stale     every node serves reads from its local replica
    unsynced  the primary acknowledges writes before they are on disk
    split     a node that cannot reach the primary acts as a primary (split brain)
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import threading
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

parser = argparse.ArgumentParser()
for flag in ("--id", "--listen", "--peers", "--data", "--bug"):
    parser.add_argument(flag, default="")
options = parser.parse_args()
peers = dict(pair.split("=") for pair in options.peers.split(",") if pair)
primary = min(options.id, *peers) if peers else options.id
log = Path(options.data, "log")
lock = threading.Lock()
store: dict[str, object] = {}
if log.exists():
    complete, end, _ = log.read_text().split("\0")[0].rpartition("\n")  # Drop a torn end.
    os.truncate(log, len(complete + end))
    for line in complete.splitlines():
        key, value = json.loads(line)
        store[key] = value


def append_to_log(key: str, value: object) -> None:
    with log.open("a") as file:
        file.write(json.dumps([key, value]) + "\n")
        file.flush()
        os.fsync(file.fileno())


def send_request(node: str, method: str, path: str, body: bytes | None) -> tuple[int, bytes]:
    """Send a request to another node, and return the status and body of the response."""
    request = urllib.request.Request(f"http://{peers[node]}{path}", body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=0.5) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()
    except ConnectionRefusedError:
        return 503, b"the primary is down"
    except OSError as error:  # The outcome is unknown, unless the connection was refused.
        is_refused = isinstance(getattr(error, "reason", None), ConnectionRefusedError)
        return (503, b"the primary is down") if is_refused else (504, b"no response")


class Handler(BaseHTTPRequestHandler):
    """Handles requests for /kv/KEY from clients and from other nodes."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/health":
            self.reply(200, b"{}")
        elif self.path == "/status":
            role = "primary" if options.id == primary else "replica"
            self.reply(200, json.dumps({"role": role}).encode())
        elif options.id == primary or options.bug == "stale":
            with lock:
                value = store.get(self.path)
            self.reply(404 if value is None else 200, json.dumps({"value": value}).encode())
        else:
            self.forward_to_primary(None)

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers.get("X-Copy"):
            store[self.path] = json.loads(body)["value"]
            return self.reply(200, b"{}")
        if options.id != primary:
            return self.forward_to_primary(body)
        update = json.loads(body)
        with lock:
            if "old" in update and store.get(self.path) != update["old"]:
                return self.reply(409, b"{}")
            if options.bug == "unsynced":
                threading.Timer(0.5, append_to_log, (self.path, update["value"])).start()
            else:
                append_to_log(self.path, update["value"])
            store[self.path] = update["value"]
        if options.bug == "stale":
            threading.Thread(target=self.replicate, args=(body,)).start()
        self.reply(200, b"{}")

    def replicate(self, body: bytes) -> None:
        for address in peers.values():
            request = urllib.request.Request(f"http://{address}{self.path}", body, method="PUT")
            request.add_header("X-Copy", "1")
            try:
                urllib.request.urlopen(request, timeout=1).close()
            except OSError:
                pass

    def forward_to_primary(self, body: bytes | None) -> None:
        status, response = send_request(primary, self.command, self.path, body)
        if options.bug == "split" and status in (503, 504):
            with lock:
                if self.command == "PUT":
                    store[self.path] = json.loads(body or b"{}")["value"]
                value = store.get(self.path)
            status = 200
            response = json.dumps({"value": value}).encode()
        self.reply(status, response)

    def reply(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


host, port = options.listen.rsplit(":", 1)
server = ThreadingHTTPServer((host, int(port)), Handler)
sys.stderr.write(f"serving at {options.listen}\n")
server.serve_forever()
