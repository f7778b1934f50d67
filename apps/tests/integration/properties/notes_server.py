"""A notes API. Usage: notes_server.py PORT DIRECTORY. Environment variables select its behavior.

With STORE, it forwards writes to that URL, and lists notes from a cache. That mode has a bug: one
failed refresh ends the refreshing.
"""

import json
import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.request import urlopen

STORE = os.getenv("STORE")
notes: list[dict[str, Any]] = []
sessions: set[str] = set()


def refresh() -> None:
    while True:
        notes[:] = json.load(urlopen(f"{STORE}/notes", timeout=0.3))
        time.sleep(0.3)


def add(note: dict[str, Any]) -> int:
    if STORE:
        try:
            return int(urlopen(f"{STORE}/notes", json.dumps(note).encode(), 0.3).status)
        except OSError:
            return 503
    if len(notes) >= int(os.getenv("CAPACITY", "9999")):
        return 409
    with Path(sys.argv[2], "notes").open("a") as file:
        print(json.dumps(note), file=file)
    notes.append(note)
    return 201


def route(path: str, body: Any, user: str | None) -> tuple[int, Any]:
    if path == "/login":
        sessions.add(body["user"])
        return 200, {}
    if user and user not in sessions:
        return 401, {}
    if body:
        return add({**body, "owner": user}), {}
    if path == "/notes":
        return 200, notes[-int(os.getenv("PAGE", "0")) :]
    wanted = {"id": int(path.removeprefix("/notes/")), "owner": user}
    return (200, wanted) if wanted in notes else (404, {})


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        status, answer = route(self.path, body, self.headers.get("X-User"))
        data = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_POST(self) -> None:
        self.do_GET()


if __name__ == "__main__":
    saved = Path(sys.argv[2], "notes")
    if saved.exists() and not os.getenv("FORGETS"):
        notes.extend(map(json.loads, saved.read_text().splitlines()))
    if STORE:
        threading.Thread(target=refresh, daemon=True).start()
    HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
