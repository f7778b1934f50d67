"""A server for the tests of scenarios. Its argument is its port."""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

posted: list[str] = []
published = threading.Event()
pair = threading.Barrier(2)


class GateAppHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def reply(self, status: int, value: object, **headers: str) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        for name, text in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        if self.path == "/events":
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\nfirst\n")
        elif self.path == "/socket":
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\n\r\n")
            self.wfile.write(self.rfile.readline())
        elif self.path == "/moved":
            self.reply(302, "", Location=f"http://127.0.0.1:{sys.argv[1]}/posted")
        else:
            if self.path == "/poll":
                published.wait()
            self.reply(200, posted)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_first = self.path not in posted
        posted.append(self.path)
        if self.path == "/publish":
            published.set()
        if self.path.startswith("/pair") and is_first:
            pair.wait()
        if self.path == "/drop":
            self.close_connection = True
        elif self.path == "/echo":
            self.reply(200, json.loads(body))
        elif self.path.endswith("flaky") and is_first:
            self.reply(503, "try again")
        else:
            self.reply(201, {"id": len(posted), "size": len(body)})


if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), GateAppHandler)
    if sys.argv[2:]:
        import ssl

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(sys.argv[2])
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
