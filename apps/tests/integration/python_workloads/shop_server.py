"""A shop with a session login, which generates its orders' IDs. Arguments: PORT DATA BUG"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Lock

orders: list[dict[str, object]] = []
sessions: set[str] = set()  # A restart logs all users out.
lock = Lock()


class Handler(BaseHTTPRequestHandler):
    def respond(self, status: int, body: object = None, **headers: str) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        for name, value in {**headers, "Content_Length": str(len(data))}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        if self.path == "/login":
            self.respond(200, "the login form")
        elif self.headers["Cookie"] not in sessions:
            self.respond(302, Location="/login")
        elif self.path == "/orders":
            self.respond(200, orders)
        else:
            found = [order for order in orders if self.path == f"/orders/{order['id']}"]
            self.respond(200, found[0]) if found else self.respond(404)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        with lock:
            if self.path == "/login":
                cookie = f"session={len(orders)}-{len(sessions)}"
                sessions.add(cookie)
                sys.stderr.write(f"got cookie {cookie}\n")
                self.respond(200 if body == b"password=secret" else 401, Set_Cookie=cookie)
            elif self.headers["Cookie"] not in sessions:
                self.respond(302, Location="/login")
            else:
                order = {**json.loads(body), "id": f"order-{len(orders)}"}
                orders.append(order)
                if BUG != "volatile":
                    with FILE.open("a") as file:
                        print(json.dumps(order), file=file)
                self.respond(201, order)


if __name__ == "__main__":
    PORT = int(sys.argv[1])
    FILE = Path(sys.argv[2], "orders")
    BUG = sys.argv[3]
    FILE.parent.mkdir(exist_ok=True)
    orders += map(json.loads, FILE.read_text().splitlines()) if FILE.exists() else []
    ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
