"""A two-tier service for the cluster tests: `two_tier_service.py PORT [BACKEND_URL]`."""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

started = time.monotonic()


def charge(key: str) -> tuple[int, bytes]:
    request = Request(os.environ["PAYMENTS"] + "/charges", b"", {"Idempotency-Key": key})
    try:
        with urlopen(request, timeout=60) as response:
            return 200, response.read()
    except OSError as error:
        return 502, str(error).encode()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status = 200
        body = b"ok"
        if self.path == "/crash":
            os.write(2, b"crashing on purpose\n")
            os._exit(3)
        elif time.monotonic() < started + 0.2:  # It listens before it is ready.
            status = 503
        elif self.path == "/clock":
            body = b"%f" % time.monotonic()
        elif self.path == "/large":
            body = bytes(range(256)) * 4096
        elif self.path.startswith("/backend/"):  # Followed by the timeout, in seconds.
            before = time.monotonic()
            try:
                urlopen(sys.argv[2], timeout=float(self.path.split("/")[2])).close()
            except OSError:
                status = 502
            body = b"%f" % (time.monotonic() - before)
        elif self.path.startswith("/charge/"):  # Followed by the idempotency key.
            status, body = charge(self.path.split("/")[2])
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
