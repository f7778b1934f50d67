"""A server that executes one SQL script at its start, and another for each request."""

import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        db.executescript(script)
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")


if __name__ == "__main__":
    port, directory, setup, script = sys.argv[1:]
    db = sqlite3.connect(f"{directory}/db", isolation_level=None)
    db.executescript(f"create table if not exists t (n); {setup}")
    HTTPServer(("", int(port)), Handler).serve_forever()
