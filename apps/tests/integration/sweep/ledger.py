"""An API that passes each entry to a ledger, over the transport that its arguments select."""

import random
import socket
import socketserver
import string
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import urlsplit


class LineHandler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for _ in self.rfile:
            self.wfile.write(b"ok\n")


def connect() -> socket.socket:
    if transport == "unix":
        sock = socket.socket(socket.AF_UNIX)
        sock.connect(target)
        return sock
    sock = socket.socket(type=socket.SOCK_DGRAM if transport == "udp" else socket.SOCK_STREAM)
    sock.connect((urlsplit(target).hostname, urlsplit(target).port))
    return sock


def call(sock: socket.socket, line: str) -> None:
    sock.sendall(f"{line}\n".encode())
    if transport != "udp":
        sock.recv(100)


def send_heartbeats() -> None:
    with connect() as sock:
        while True:
            call(sock, random.choice(("ping", "stat")))
            time.sleep(0.1)


def book(entry: str) -> None:
    if transport == "random-path":
        name = "".join(random.choices(string.ascii_lowercase, k=12))
        urllib.request.urlopen(f"{target}/{name}", b"").close()
    elif transport in ("pooled", "unix", "pooled-with-heartbeat", "pooled-regular"):
        pool[:] = pool or [connect()]
        verbs = ["debit", "credit"]
        for verb in verbs if transport == "pooled-regular" else random.sample(verbs, 2):
            call(pool[0], f"{verb} {entry}")
    elif transport in ("one-shot", "udp"):
        with connect() as sock:
            call(sock, f"book {entry}")


class HttpHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        if role == "api":
            book(self.path)
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    role, port, transport, target = sys.argv[1:]
    pool: list[socket.socket] = []
    socketserver.TCPServer.allow_reuse_address = True
    if role == "api" and transport.endswith("heartbeat"):
        threading.Thread(target=send_heartbeats).start()
    if role == "api" or transport == "random-path":
        HTTPServer(("", int(port)), HttpHandler).serve_forever()
    other: socketserver.BaseServer
    if transport == "unix":
        Path(target).unlink(missing_ok=True)  # From an earlier run.
        other = socketserver.ThreadingUnixStreamServer(target, LineHandler)
    else:
        other = socketserver.ThreadingTCPServer(("", 7100), LineHandler)
    threading.Thread(target=other.serve_forever).start()
    socketserver.ThreadingTCPServer(("", int(port)), LineHandler).serve_forever()
