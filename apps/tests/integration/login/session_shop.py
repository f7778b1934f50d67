"""A shop with a form login, two cookies, a bearer token, and sessions that expire.

It leaks every credential into its log, its data and its responses. Each credential contains
"Leaked", so that a test can search for all of them at once.

Usage: session_shop.py PORT DATA_DIRECTORY BEHAVIOR, where BEHAVIOR is "correct" or "lossy".
"""

import json
import logging
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from pathlib import Path
from urllib.parse import parse_qsl, quote

REQUESTS_PER_SESSION = 4
numbers = count(1)
remaining_requests = {}  # By the Cookie and Authorization headers of each session.
receipts = {}  # By order ID.


def issue(kind):
    value = f"{kind}Leaked/{next(numbers):04}+z"
    logging.warning("issued %s %s", value, quote(value, ""))
    with Path(sys.argv[2], "sessions.db").open("ab") as file:
        file.write(b"\0" + value.encode())
    return value


class Handler(BaseHTTPRequestHandler):
    def respond(self, status, body=None, headers=()):
        content = json.dumps(body).encode()
        self.send_response(status)
        for name, value in (*headers, ("Content-Length", len(content))):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_in(self, form, cookies):
        if self.command == "GET":
            self.respond(200, {}, [("Set-Cookie", f"csrf={issue('Csrf')}")])
        elif form["password"] != os.environ["PASSWORD"] or f"csrf={form['csrf']}" not in cookies:
            self.respond(401, {"error": f"wrong password in {form}"})
        else:
            session = f"sid={issue('Session')}"
            ticket = issue("Ticket")
            credentials = frozenset((*cookies, session, f"Bearer {ticket}"))
            remaining_requests[credentials] = REQUESTS_PER_SESSION
            self.respond(200, {"ticket": ticket}, [("Set-Cookie", f"{session}; Secure")])

    def handle_request(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        form = dict(parse_qsl(body))
        cookies = self.headers.get("Cookie", "").split("; ")
        credentials = frozenset((*cookies, self.headers.get("Authorization", "")))
        logging.warning("%s %s %s", self.path, body, sorted(credentials))
        if self.path == "/login":
            return self.log_in(form, cookies)
        if not remaining_requests.get(credentials):
            return self.respond(302, sorted(credentials), [("Location", "/login?next=/")])
        remaining_requests[credentials] -= 1
        if self.command == "GET":
            return self.respond(
                200, [{"id": id, "receipt": receipt} for id, receipt in receipts.items()]
            )
        receipt = issue("Receipt")
        if sys.argv[3] == "correct" or form["id"] != "order-1":
            receipts[form["id"]] = receipt
        return self.respond(302, {"receipt_token": receipt}, [("Location", "/orders")])

    do_GET = do_POST = handle_request


if __name__ == "__main__":
    HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
