"""A keep-alive HTTP service that logs each request that it applies.

With the URL of a store as its second argument, it forwards each order to that store as a large
chunked upload, and responds with what it saw. The store echoes the upload.
"""

import contextlib
import http.client
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

CHUNKS = [bytes([i]) * 50_000 for i in range(8)]  # More than a simulated socket buffers.
applied = []
idle_connections = []


def upload(path):
    try:
        connection = idle_connections.pop()
    except IndexError:
        connection = http.client.HTTPConnection(urlsplit(sys.argv[2]).netloc)
    try:
        connection.request("POST", path, iter(CHUNKS), {"Expect": "100-continue"})
        response = connection.getresponse()
        is_intact = response.read() == b"".join(CHUNKS)
    except ConnectionError as error:
        connection.close()
        return "closed" if isinstance(error, http.client.RemoteDisconnected) else "reset"
    idle_connections.append(connection)
    return "intact" if is_intact else f"status {response.status}"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, *args):
        pass

    def do_GET(self):
        self.respond(json.dumps(applied).encode())

    def do_POST(self):
        body = b""
        while "transfer-encoding" in self.headers and (
            chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]
        ):
            body += chunk
        applied.append(int(self.path.rpartition("/")[2]))
        sys.stdout.write(f"applied {self.path}\n")
        sys.stdout.flush()
        if len(sys.argv) > 2:
            started = time.monotonic()
            body = json.dumps(
                {"saw": upload(self.path), "took": time.monotonic() - started}
            ).encode()
        self.respond(body)

    def respond(self, body):
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
