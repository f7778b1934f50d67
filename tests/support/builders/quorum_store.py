"""A replicated set with a checksummed log, for tests of file corruption."""

from __future__ import annotations

import sys
from typing import Any

from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import Plan

# Each request needs a majority. The code in ON_DAMAGE runs for a record with a wrong checksum.
STORE_SOURCE = """
import json, os, struct, sys, time, zlib
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

ONES = 0xFFFFFFFF  # Values are stored inverted, so that all their bytes can be damaged.
node, port, data, peers = sys.argv[1:]
peers = [peer.split("=")[1] for peer in peers.split(",") if peer]
log, elements, is_failing = open(data + "/log", "a+b", buffering=0), set(), False
log.seek(0)
for value, checksum in struct.iter_unpack("4sI", log.read()):
    if zlib.crc32(value) != checksum:
        exec(os.environ["ON_DAMAGE"])
    elements.add(int.from_bytes(value) ^ ONES)
started = time.monotonic()

def ask(peer, path):
    try:
        connection = HTTPConnection(peer, timeout=5)
        connection.request("GET", path + "?local")
        return [json.load(connection.getresponse())]
    except (OSError, ValueError, HTTPException):
        return []

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        exec(os.environ["ON_REQUEST"], globals())
        if is_failing:
            return self.send_error(500)
        path, _, is_local = self.path.partition("?")
        if path != "/":
            value = (int(path[1:]) ^ ONES).to_bytes(4)
            log.write(struct.pack("4sI", value, zlib.crc32(value)))
            os.fsync(log.fileno())
            elements.add(int(path[1:]))
        replies = [] if is_local else [it for peer in peers for it in ask(peer, path)]
        if not is_local and 2 * len(replies) < len(peers):
            return self.send_error(500)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(sorted(elements.union(*replies))).encode())

    do_POST, log_message = do_GET, lambda *args: None

ThreadingHTTPServer.server_bind = TCPServer.server_bind  # Skip the DNS lookup.
ThreadingHTTPServer(("", int(port)), Handler).serve_forever()
"""
CORRUPTION = {"fault": "corrupt-file", "targets": "n1", "bits": 8, "at": "4s", "duration": "1s"}


def make_quorum_store_plan(
    on_damage: str = "sys.exit('bad checksum')",
    on_request: str = "",
    system: Any = None,
    **overrides: Any,
) -> Plan:
    """Build a plan that corrupts n1. The first two arguments are code that the store executes."""
    plan = {
        "system": {
            "command": [sys.executable, "store.py", "{node}", "{client}", "{data}", "{peers}"],
            "files": {"store.py": STORE_SOURCE},
            "environment": {"ON_DAMAGE": on_damage, "ON_REQUEST": on_request},
            "client": {"http": {"add": {"post": "/{value}"}, "elements": {"get": "/"}}},
            "dump": {"get": "/"},
            "logs": {"forbid": ["bad checksum"]},
            **(system or {}),
        },
        "workload": {"name": "set", "read_ratio": 0.4},
        "nemesis": [CORRUPTION],
        "nodes": 3,
        "concurrency": 3,
        "rate": 10,
        "time_limit": "6s",
        "recovery_time": "1s",
        "thresholds": {"min_ok_ops": 3, "min_ok_ops_during_faults": 0, "reads_per_node": 0},
        "seed": 1,
    }
    return load_plan(plan | overrides)
