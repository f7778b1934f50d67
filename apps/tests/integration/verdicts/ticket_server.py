"""A durable ticket service with configurable names and defects: `ticket_server.py PORT DATA JSON`.

JSON is a `Scenario` of ticket_plans.py. Without a defect, the service tolerates every fault.
"""

import json
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

SCENARIO: dict[str, Any] = {}
NAMES: dict[str, str] = {}
TICKETS: dict[int, int] = {}
LOCK = threading.Lock()


def load_tickets(log: Path) -> dict[int, int]:
    log.touch()
    os.fsync(os.open(log.parent, os.O_RDONLY))
    records = [line.split() for line in log.read_text().splitlines() if line.endswith(" end")]
    return {int(ticket): int(price) for ticket, price, _ in records}


def is_damaged(ticket: int) -> bool:
    return bool(ticket >= SCENARIO["onset"] and ticket % 3 == 0)


def add_remark(body: dict[str, Any], ticket: int) -> dict[str, Any]:
    """Add a member that has no bearing on the outcome, if the service's style has one."""
    remarks = {"remark": NAMES["text"], "remarks": [NAMES["text"]], "flag": False}
    return (
        body | {NAMES["remark"]: remarks[SCENARIO["style"]]}
        if SCENARIO["style"] in remarks and ticket % 3 == 0
        else body
    )


def store(ticket: int, price: int) -> None:
    with LOCK, Path(sys.argv[2], "tickets").open("a") as log:
        log.write(f"\n{ticket} {price} end")
        log.flush()
        os.fsync(log.fileno())
        TICKETS[ticket] = price
    if url := os.getenv("MAIL_URL"):
        body = json.dumps({"ticket": ticket}).encode()
        urlopen(Request(f"{url}/mails", body, {"Content-Type": "application/json"}), timeout=2)


def buy(ticket: int, price: int) -> tuple[int, Any]:
    if SCENARIO["defect"] == "fails writes" and is_damaged(ticket):
        return 500, {}
    if not (SCENARIO["defect"] == "drops writes" and is_damaged(ticket)):
        try:
            store(ticket, price)
        except OSError:
            return 503, {}
    status = 303 if SCENARIO["style"] == "redirect" and ticket % 3 == 0 else 201
    return status, add_remark({NAMES["wrapper"]: {"id": ticket}}, ticket)


def show(ticket: int) -> tuple[int, Any]:
    if SCENARIO["defect"] == "fails reads" and is_damaged(ticket):
        return 500, {}
    if ticket in TICKETS:
        return 200, add_remark({"id": ticket, NAMES["price"]: TICKETS[ticket]}, ticket)
    return (200 if SCENARIO["style"] == "soft 404" else 404), {
        "id": ticket,
        NAMES["remark"]: NAMES["text"],
    }


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.reply(*buy(body["id"], body["cost"]))

    def do_GET(self) -> None:
        last = self.path.rpartition("/")[2]
        if last.isdigit():
            self.reply(*show(int(last)))
        else:
            self.reply(200, add_remark({NAMES["list"]: list(TICKETS)}, 0))

    def reply(self, status: int, body: Any) -> None:
        if SCENARIO["defect"] == "stays down" and max(TICKETS, default=0) >= SCENARIO["onset"]:
            return
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        if status == 303:
            self.send_header("Location", NAMES["location"])
        self.end_headers()
        self.wfile.write(content)


if __name__ == "__main__":
    SCENARIO.update(json.loads(sys.argv[3]))
    NAMES.update(SCENARIO["names"])
    TICKETS.update(load_tickets(Path(sys.argv[2], "tickets")))
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
