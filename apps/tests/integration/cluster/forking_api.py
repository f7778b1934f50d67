"""An API that charges in its own process or in a child, and finishes its request on SIGTERM."""

import os
import signal
import sys
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer


def charge() -> None:
    urllib.request.urlopen(f"{sys.argv[2]}/charges", b"{}", timeout=60).close()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        outcome = 0
        if self.path == "/inline":
            charge()
        elif child := os.fork():
            outcome = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        else:
            charge()
            os._exit(0)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % outcome)


if __name__ == "__main__":
    os.write(1, b"started\n")
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    server = HTTPServer(("", int(sys.argv[1])), Handler)
    server.timeout = 0.1
    while not signals:
        server.handle_request()
