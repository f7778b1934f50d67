"""A service that charges each order at a payment provider, and then saves it in a file.

With BUG=twice, it retries a charge without an idempotency key.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

ORDERS = Path("/data/orders")


def charge(order, timeout):
    headers = {"Content-Type": "application/json"}
    if os.environ["BUG"] != "twice":
        headers["Idempotency-Key"] = str(order)
    request = Request(os.environ["PAYMENTS"], json.dumps({"order": order}).encode(), headers)
    try:
        urlopen(request, timeout=timeout).close()
    except OSError:
        urlopen(request, timeout=timeout).close()


def read_orders():
    return sorted(int(file.name) for file in ORDERS.iterdir() if file.stat().st_size)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(200, read_orders())

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        order = body["id"]
        try:
            charge(order, body.get("charge_timeout", 2))
            (ORDERS / str(order)).write_text("paid")
        except OSError as error:
            self.log_error("cannot accept order %s: %s", order, error)
            self.respond(500, {})
        else:
            self.respond(201, {})

    def respond(self, status, body):
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        ORDERS.mkdir(exist_ok=True)
        ThreadingHTTPServer(("", 8000), Handler).serve_forever()
    else:
        json.dump(read_orders(), sys.stdout)
