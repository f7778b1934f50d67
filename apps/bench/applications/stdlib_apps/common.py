"""The HTTP server of the applications that use only the standard library."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FIXED = {"buggy": False, "fixed": True}[os.environ["VERSION"]]
DATA = Path(os.environ["DATA_DIR"])


class Handler(BaseHTTPRequestHandler):
    def read_body(self):
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionError("the request is incomplete")
        return body

    def respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve(handler):
    """Serve requests at the host and port on the command line."""
    ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), handler).serve_forever()
