"""An order service that loses every fifth order, or crashes on it."""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

received: list[int] = []
stored: list[int] = []


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.reply(stored)

    def do_POST(self) -> None:
        received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"])
        if len(received) % 5:
            stored.append(received[-1])
        self.reply({})

    def reply(self, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


if __name__ == "__main__":
    server = HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
    while sys.argv[2] != "crash" or len(received) == len(stored):
        server.handle_request()
    raise KeyError(received[-1])
