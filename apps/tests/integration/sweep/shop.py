"""An API that saves each order to a file and has a provider charge it. Both log what they see."""

import json
import os
import sys
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def log(*words: object) -> None:
    os.write(1, f"{' '.join(map(str, words))}\n".encode())


def take_order(order: int) -> None:
    directory, provider, version = sys.argv[3:]
    with open(f"{directory}/new-{order}", "w") as file:
        file.write(str(order))
        file.flush()
        log("written", order)
        os.fsync(file)
    os.replace(f"{directory}/new-{order}", f"{directory}/order-{order}")
    headers = {"Idempotency-Key": str(order)} if version == "fixed" else {}
    request = urllib.request.Request(f"{provider}/charges", b'{"id": %d}' % order, headers)
    for _ in range(2):
        log("sending", order)
        try:
            with urllib.request.urlopen(request, timeout=20):
                return log("charged", order)
        except urllib.error.HTTPError as error:
            log("status", order, error.code)
        except OSError as error:
            log("error", order, type(error).__name__)
    raise ConnectionError


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"]
        if sys.argv[1] == "api":
            take_order(order)
        else:
            log("received", order)
        self.send_response(201)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_: object) -> None:
        pass


if __name__ == "__main__":
    log("started")
    ThreadingHTTPServer(("", int(sys.argv[2])), Handler).serve_forever()
