"""A shop that retries a failed charge at once, and then every minute.

Usage: late_shop.py PORT PAY_URL VERSION. The version "fresh-key" forgets its idempotency key before
a late retry, and "gives-up" makes none.
"""

import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen


def charge(order: bytes) -> None:
    pay_url, version = sys.argv[2:]
    for attempt, pause_s in enumerate([0, 0] if version == "gives-up" else [0, 0, 60, 60]):
        time.sleep(pause_s)
        key = order.hex() + (f"-{attempt}" if version == "fresh-key" and pause_s else "")
        headers = {"Idempotency-Key": key, "Content-Type": "application/json"}
        try:
            urlopen(Request(f"{pay_url}/charges", order, headers), timeout=0.2).close()
        except OSError:
            continue
        return


class Shop(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order = self.rfile.read(int(self.headers["Content-Length"]))
        threading.Thread(target=charge, args=[order]).start()
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Shop).serve_forever()
