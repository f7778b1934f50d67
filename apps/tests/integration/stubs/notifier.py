"""An API that reports each order by mail or HTTP: `notifier.py PORT URL ATTEMPTS [KEY_FILE]`.

With more than one attempt, it reports an order twice if a reply is lost.
"""

import json
import smtplib
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit
from urllib.request import urlopen


def notify(email: str) -> None:
    target = urlsplit(url)
    if target.scheme.startswith("http"):
        body = json.dumps({"to": [email]}).encode()
        urlopen(f"{url}/send", body, timeout=20, context=trust).read()
        return
    address = target.hostname or "", target.port or 0
    is_plain = target.scheme == "smtp"
    with smtplib.SMTP(*address) if is_plain else smtplib.SMTP_SSL(*address, context=trust) as smtp:
        smtp.ehlo()
        if smtp.has_extn("starttls"):
            smtp.starttls(context=trust)
            sys.stderr.write("upgraded\n")
        smtp.login("shop", "invented-password")
        smtp.sendmail("shop@example.com", email, "Subject: Receipt\n\nThanks")


class Orders(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond(200)

    def do_POST(self) -> None:
        email = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["email"]
        for _ in range(int(attempts)):
            try:
                notify(email)
                return self.respond(201)
            except OSError as error:
                sys.stderr.write(f"cannot notify {email}: {error!r}\n")
        return self.respond(500)

    def respond(self, status: int) -> None:
        self.send_response(status)
        self.end_headers()


if __name__ == "__main__":
    port, url, attempts, *key_files = sys.argv[1:]
    trust = ssl.create_default_context()
    server = ThreadingHTTPServer(("", int(port)), Orders)
    for key_file in key_files:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(key_file)
        server.socket = context.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
    server.serve_forever()
