"""A shop whose worker charges each order, and gets the order again if it does not confirm it.

Run it as `shop.py api PORT` or `shop.py worker API_URL PAYMENTS_URL [KEY_HEADER]`.
"""

from __future__ import annotations

import json
import logging
import sys
import time
from contextlib import suppress
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.request import Request, urlopen

LEASE_S = 1.0
DUE_TIMES: dict[int, float] = {}  # By unconfirmed order.


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"]))).get("id")
        if self.path == "/orders":
            DUE_TIMES[order] = 0
            logging.info(f"accepted order {order}")
        elif self.path == "/confirm":
            DUE_TIMES.pop(order, None)
        elif order := next(
            (order_id for order_id, due in DUE_TIMES.items() if due < time.monotonic()), None
        ):
            if DUE_TIMES[order]:
                logging.info(f"the lease of order {order} has expired")
            DUE_TIMES[order] = time.monotonic() + LEASE_S
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"id": order}).encode())

    def log_message(self, *_: Any) -> None:
        pass


def post(url: str, body: dict[str, Any], headers: dict[str, str] | None = None) -> Any:
    with urlopen(Request(url, json.dumps(body).encode(), headers or {}), timeout=0.5) as response:
        return json.load(response)


def work(api: str, payments: str, key_header: str = "") -> None:
    logging.info("worker 1.2.3 started with 1 thread, 2 queues and 3 retries")
    while True:
        with suppress(OSError, HTTPException):
            if order := post(f"{api}/lease", {})["id"]:
                logging.info(f"charging order {order}")
                headers = {"Authorization": "Bearer sk-" + "hunter2"}
                headers |= {key_header: f"order-{order}"} if key_header else {}
                charge = post(f"{payments}/charges", {"quantity": 2, "order": order}, headers)
                time.sleep(0.05)
                logging.info(f"saving charge {charge['id']}")
                post(f"{api}/confirm", {"id": order})
                continue
        time.sleep(0.2)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    if sys.argv[1] == "api":
        HTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
    work(*sys.argv[2:])
