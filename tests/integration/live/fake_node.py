"""A node with scripted roles, logs and assertions: `fake_node.py ADDRESS NODE DATA BEHAVIOR`.

Client requests always succeed. Assertions use the Antithesis SDK.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path

from antithesis.assertions import always, sometimes

status_requests = count()


def current_role() -> dict[str, object]:
    """Return the node's status.

    Node n1 leads term 1. Other nodes claim that too: always if the behavior is "usurper", and in a
    single response if it is "hasty".
    """
    is_leader = (
        node == "n1"
        or behavior == "usurper"
        or (behavior == "hasty" and next(status_requests) == 1)
    )
    return {"role": "leader" if is_leader else "follower", "term": 1}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps(current_role() if self.path == "/status" else None).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress access logs."""


if __name__ == "__main__":
    address, node, data_dir, behavior = sys.argv[1:]
    host, port = address.split(":")
    marker_file = Path(data_dir, "started")
    is_restart = marker_file.exists()
    marker_file.touch()
    sometimes(False, "pigs fly", {})
    sometimes(is_restart, "a node restarts", {})
    always(not (is_restart and behavior == "broken"), "a node starts once", {"node": node})
    sys.stderr.write("before\n")
    if is_restart and behavior == "broken":
        sys.stderr.write("data inconsistency\nafter\n")
    ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
