"""A replicated key-value store without a leader. docs/test-your-store.md finds its bugs.

    python3 store.py --port 8001 --peers 127.0.0.1:8002,127.0.0.1:8003 --data DIRECTORY

Clients send `GET /kv/KEY`, or `PUT /kv/KEY` with a body such as {"value": 5}, to any node.
Each node has a copy of each key, as a record [version, write ID, value], and the greatest record
is the newest. Any two majorities share a node, so whatever one majority has stored, the next one
will see. This is the algorithm of Attiya, Bar-Noy and Dolev.
"""

import argparse
import contextlib
import json
import os
import queue
import threading
import traceback
import uuid
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

Record = list[Any]
EMPTY: Record = [0, "", None]
PEER_TIMEOUT = 0.4  # Seconds. A request asks the peers twice, and clients wait for a second.


class NoMajorityError(Exception):
    """Too few nodes have replied."""


class Replica:
    """This node's copy of the data: a dictionary, and a log from which to restore it."""

    def __init__(self, directory: Path) -> None:
        self.lock = threading.Lock()
        self.records: dict[str, Record] = {}
        path = directory / "log"
        if path.exists():
            self.load(path)
        # Begin a new log, which has only the newest record of each key.
        self.log = (directory / "log.new").open("w")
        for key, record in self.records.items():
            self.log.write(json.dumps([key, record]) + "\n")
        self.log.flush()
        os.fsync(self.log.fileno())
        os.replace(directory / "log.new", path)
        os.fsync(os.open(directory, os.O_RDONLY))

    def load(self, path: Path) -> None:
        for line in path.read_text().splitlines():
            key, record = json.loads(line)
            self.records[key] = record

    def append(self, key: str, record: Record) -> None:
        try:
            self.log.write(json.dumps([key, record]) + "\n")
            self.log.flush()
        except OSError:  # The log's contents are now unknown, so the node must not continue.
            traceback.print_exc()
            os._exit(1)

    def merge(self, key: str, record: Record) -> Record:
        """Store the record if it is newer than this node's, and return the newer of the two."""
        with self.lock:
            if record > self.records.get(key, EMPTY):
                self.append(key, record)
                self.records[key] = record
            return self.records.get(key, EMPTY)


def ask_peer(peer: str, key: str, record: Record, replies: queue.Queue[Record | None]) -> None:
    """Have a peer merge the record. Put its reply in the queue, or None if there is none."""
    connection = HTTPConnection(peer, timeout=PEER_TIMEOUT)
    try:
        connection.request("POST", f"/merge/{key}", json.dumps(record).encode())
        replies.put(json.load(connection.getresponse()))
    except (OSError, HTTPException, ValueError):
        replies.put(None)
    finally:
        connection.close()


def ask_majority(key: str, record: Record) -> list[Record]:
    """Have a majority of the nodes merge the record, and return the record that each now has."""
    replies: queue.Queue[Record | None] = queue.Queue()
    for peer in peers:
        threading.Thread(target=ask_peer, args=(peer, key, record, replies)).start()
    records = [replica.merge(key, record)]
    for _ in peers:
        reply = replies.get()
        if reply is not None:
            records.append(reply)
        if len(records) >= majority:
            return records
    raise NoMajorityError


def read(key: str) -> Any:
    records = ask_majority(key, EMPTY)
    newest = max(records)
    if min(records) < newest:  # Its write is unfinished, but later reads must see it too.
        ask_majority(key, newest)
    return newest[2]


def write(key: str, value: Any) -> None:
    newest = max(ask_majority(key, EMPTY))
    ask_majority(key, [newest[0] + 1, uuid.uuid4().hex, value])


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        key = self.path.removeprefix("/kv/")
        try:
            value = read(key)
        except NoMajorityError:
            value = replica.records.get(key, EMPTY)[2]
        self.reply(404 if value is None else 200, {"value": value})

    def do_PUT(self) -> None:
        key = self.path.removeprefix("/kv/")
        try:
            write(key, self.read_body()["value"])
        except NoMajorityError:
            return self.reply(503, {"error": "no majority"})
        self.reply(200, {})

    def do_POST(self) -> None:
        self.reply(200, replica.merge(self.path.removeprefix("/merge/"), self.read_body()))

    def read_body(self) -> Any:
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionError("the request is incomplete")
        return json.loads(body)

    def reply(self, status: int, content: Any) -> None:
        body = json.dumps(content).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # The sender has stopped waiting, or has died.
            super().handle()


parser = argparse.ArgumentParser()
parser.add_argument("--port", type=int, required=True)
parser.add_argument("--peers", required=True)
parser.add_argument("--data", type=Path, required=True)
options = parser.parse_args()

peers = options.peers.split(",")
majority = (len(peers) + 1) // 2 + 1
replica = Replica(options.data)
ThreadingHTTPServer.request_queue_size = 1024  # The default of 5 drops concurrent connections.
ThreadingHTTPServer(("127.0.0.1", options.port), Handler).serve_forever()
