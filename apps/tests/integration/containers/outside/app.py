"""A server that calls each URL in CALLS for a request. It ignores failures unless STRICT is set."""

import os
import smtplib
import ssl
import sys
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit
from urllib.request import urlopen


def call(url: str) -> None:
    context = ssl.create_default_context(cafile="/sdk/roots.pem")  # As an SDK with a bundle does.
    parts = urlsplit(url)
    if parts.scheme.startswith("http"):
        urlopen(url, b"{}", context=context).close()
        return
    address = (parts.hostname or "", parts.port or 0)
    is_implicit = parts.scheme == "smtps"
    with (
        smtplib.SMTP_SSL(*address, context=context)
        if is_implicit
        else smtplib.SMTP(*address) as smtp
    ):
        if not is_implicit:
            smtp.starttls(context=context)
        smtp.sendmail("shop@example.com", "user@example.com", "Subject: receipt\r\n\r\nThanks")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        status = 200
        for url in os.environ["CALLS"].split():
            try:
                call(url)
            except OSError:
                traceback.print_exc()
                status = 500 if os.environ.get("STRICT") else 200
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        call(argument)
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
