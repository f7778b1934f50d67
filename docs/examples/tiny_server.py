"""A single-node key-value server, which represents a third-party database.

    python tiny_server.py ADDRESS PORT DIRECTORY

Each request is one line: `get KEY` or `set KEY VALUE`.
"""

import json
import os
import socketserver
import sys
import threading
from pathlib import Path

ADDRESS = sys.argv[1]
PORT = int(sys.argv[2])
DIRECTORY = Path(sys.argv[3])
FILE = DIRECTORY / "values.json"
WRITE_LOCK = threading.Lock()
VALUES = json.loads(FILE.read_text()) if FILE.exists() else {}


def save() -> None:
    """Write all values to a new file, sync it, and rename it over the data file."""
    new = DIRECTORY / "values.new"
    with new.open("w") as file:
        json.dump(VALUES, file)
        file.flush()
        os.fsync(file.fileno())
    new.replace(FILE)


class Handler(socketserver.StreamRequestHandler):
    """Serves the requests of one connection."""

    def handle(self) -> None:
        for line in self.rfile:
            command, key, *value = line.decode().split()
            if command == "set":
                with WRITE_LOCK:
                    VALUES[key] = value[0]
                    save()
            self.wfile.write(f"{VALUES.get(key, '')}\n".encode())


class Server(socketserver.TCPServer):
    """A TCP server that can bind its port again immediately after a restart."""

    allow_reuse_address = True


class ThreadedServer(socketserver.ThreadingMixIn, Server):
    daemon_threads = True


if __name__ == "__main__":
    print(f"tiny: {len(VALUES)} keys, at port {PORT}", flush=True)
    ThreadedServer((ADDRESS, PORT), Handler).serve_forever()
