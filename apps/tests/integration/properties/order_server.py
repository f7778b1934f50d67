"""Serve a generated order store over HTTP. Usage: order_server.py PORT SCENARIO_JSON_FILE."""

from __future__ import annotations

import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from apps.tests.support.generators.order_store import (
    WORKLOAD_END,
    Request,
    Row,
    Scenario,
    render_lookup,
    render_response,
)

STATUSES = {"ok": 201, "fail": 409, "info": 500}


class OrderHandler(BaseHTTPRequestHandler):
    scenario: Scenario
    received = 0
    started = 0.0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        OrderHandler.received += 1
        OrderHandler.started = self.started or time.time()
        if self.received > len(self.scenario.requests):
            return self.reply(409)
        request = self.scenario.requests[self.received - 1]
        body = {"order": {"id": request.id}} if request.outcome == "ok" else {}
        self.reply(STATUSES[request.outcome], json.dumps(body), "application/json")

    def do_GET(self) -> None:
        now = time.time() - self.started if self.started else -1
        if self.scenario.is_query_failing(now):
            return self.reply(503)
        rows = [
            row
            for row in self.scenario.queried_rows
            if row.request <= self.received
            and (row.since <= WORKLOAD_END or row.since <= now)
            and now < row.until
        ]
        if self.scenario.is_lookup:
            rows = [row for row in rows if self.path == f"/{row.id}"]
            response = render_lookup(self.scenario, rows, self.path[1:])
            return self.reply(200, *response) if response else self.reply(404)
        self.reply(200, *render_response(self.scenario, rows))

    def reply(self, status: int, body: str = "", content_type: str = "text/plain") -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(body.encode())


if __name__ == "__main__":
    fields = json.loads(Path(sys.argv[2]).read_text())
    for name, kind in (("requests", Request), ("rows", Row), ("discrepancies", Row)):
        fields[name] = [kind(**item) for item in fields[name]]
    OrderHandler.scenario = Scenario(**fields)
    HTTPServer(("", int(sys.argv[1])), OrderHandler).serve_forever()
