"""A store of items that treats every fourth one specially. Usage: item_server.py PORT MODE."""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

ITEMS: list[int] = []


class Handler(BaseHTTPRequestHandler):
    def reply(self, status: int, body: object, location: str = "/") -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(data)

    def do_POST(self) -> None:
        item = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["id"]
        quirks = sys.argv[2].split("+") if item % 4 == 0 else []
        if "drop" not in quirks:
            ITEMS.append(item)
        status = next((int(quirk) for quirk in quirks if quirk.isdecimal()), 201)
        self.reply(status, {"errors": ["no receipt"] if "warn" in quirks else []}, "/login")

    def do_GET(self) -> None:
        last = self.path.rpartition("/")[2]
        if sys.argv[2] == "deferred-list":
            self.reply(202, [])
        elif not last.isdecimal():
            self.reply(200, ITEMS)
        elif int(last) in ITEMS:
            self.reply(200, {"id": int(last)})
        else:
            self.reply(404, {})


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
