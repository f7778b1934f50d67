"""A replicated store for the verdict matrix, in which one behavior can be switched on.

Usage: store_server.py NODE ADDRESS PORT DIRECTORY BEHAVIOR [NAME=ADDRESS:PORT,...]

The nodes share a log file in DIRECTORY, and apply it under a lock before each transaction. The
store is therefore strictly serializable unless BEHAVIOR breaks it. If the members are given, a node
that must not serve a request redirects it to the leader instead of refusing it.
"""

from __future__ import annotations

import fcntl
import json
import os
import resource
import signal
import sys
import threading
import time
from enum import StrEnum
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from typing import Any

VICTIM = "n2"
ONSET_S = 2.5  # After the first request.
WORKLOAD_KEY = 2  # No request of the baseline begins with this key.
ELECTION_S = 1.5
LAGGING_DUMPS = 8  # How many dumps a lagging follower needs to catch up.


class Behavior(StrEnum):
    """What a system does. Most behaviors affect only `VICTIM`, and begin after `ONSET_S`."""

    DEAF = "deaf"
    FATAL_SIGNAL = "fatal-signal"
    STOPS_APPLYING = "stops-applying"
    LOSES_WRITES = "loses-writes"
    NO_WRITES = "no-writes"
    WRITES_STOP = "writes-stop"
    FOLLOWERS_BREAK = "followers-break"  # They refuse at first, and later all give another error.
    INTERMITTENT = "intermittent"

    LEADER_ONLY = "leader-only"
    LEADER_ONLY_READS = "leader-only-reads"
    LAGGING_FOLLOWER = "lagging-follower"
    FIRST_ELECTION = "first-election"


def die_of_segmentation_fault() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.kill(os.getpid(), signal.SIGSEGV)


class Replica:
    def __init__(self, node: str, directory: Path, behavior: Behavior) -> None:
        self.node = node
        self.behavior = behavior
        self._log_path = directory / "log"
        self._start_path = directory / "start"
        self._dumps = 0
        self.request_numbers = count()

    def measure_elapsed_s(self) -> float:
        """Return the time since any node got its first request."""
        self._start_path.open("a").close()
        return time.time() - self._start_path.stat().st_mtime

    def has_workload_begun(self, key: int) -> bool:
        """Note the first key of a request, and return whether the baseline is over."""
        marker = self._start_path.with_name("workload")
        if key == WORKLOAD_KEY:
            marker.touch()
        return marker.exists()

    def shows(self, behavior: Behavior) -> bool:
        is_affected = self.behavior is behavior and self.node == VICTIM
        return is_affected and self.measure_elapsed_s() >= ONSET_S

    def execute(self, micro_ops: list[list[Any]]) -> list[list[Any]]:
        with self._log_path.open("a") as log:
            fcntl.flock(log, fcntl.LOCK_EX)
            entries = self._read_log()
            committed = len(entries)
            results = []
            for f, key, value in micro_ops:
                if f == "r":
                    value = [item for _, other, item in entries if other == key]
                else:
                    entries.append([self.measure_elapsed_s(), key, value])
                results.append([f, key, value])
            # A single write keeps the transaction atomic if this process is killed.
            log.write("".join(json.dumps(entry) + "\n" for entry in entries[committed:]))
            return results

    def dump(self) -> list[list[Any]]:
        entries = self._read_log()
        self._dumps += 1
        if self.shows(Behavior.LAGGING_FOLLOWER):
            return entries[: len(entries) * self._dumps // LAGGING_DUMPS]
        return entries

    def _read_log(self) -> list[list[Any]]:
        entries = [json.loads(line) for line in self._log_path.read_text().splitlines()]
        if self.shows(Behavior.STOPS_APPLYING):
            return [entry for entry in entries if entry[0] < ONSET_S]
        if self.shows(Behavior.LOSES_WRITES):
            return [entry for entry in entries if entry[0] >= ONSET_S]
        return entries


class Handler(BaseHTTPRequestHandler):
    replica: Replica
    members: dict[str, str]

    def do_GET(self) -> None:
        self._respond(200, self.replica.dump())

    def do_POST(self) -> None:
        micro_ops = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        writes = any(f != "r" for f, _, _ in micro_ops)
        replica = self.replica
        behavior = replica.behavior
        elapsed_s = replica.measure_elapsed_s()
        # The baseline would measure an earlier error of the followers as their refusal.
        has_workload_begun = replica.has_workload_begun(micro_ops[0][1])

        if replica.shows(Behavior.FATAL_SIGNAL):
            die_of_segmentation_fault()
        blocks_writes = behavior is Behavior.NO_WRITES or (
            behavior is Behavior.WRITES_STOP and elapsed_s >= ONSET_S
        )
        if replica.shows(Behavior.DEAF) or (writes and blocks_writes):
            threading.Event().wait()

        if replica.shows(Behavior.INTERMITTENT) and next(replica.request_numbers) % 5 < 2:
            self._respond(500, "pool exhausted")
            return

        leader = VICTIM if elapsed_s < ONSET_S else "n3"
        needs_leader = behavior in (Behavior.LEADER_ONLY, Behavior.FOLLOWERS_BREAK) or (
            behavior is Behavior.LEADER_ONLY_READS and not writes
        )
        if behavior is Behavior.FIRST_ELECTION and elapsed_s < ELECTION_S:
            self._respond(503, "no leader")
        elif not needs_leader or replica.node == leader:
            results = replica.execute(micro_ops)
            values = results[0][2]
            latest = values[-1] if not writes and values else None
            self._respond(200, {"results": results, "latest": latest})
        elif behavior is Behavior.FOLLOWERS_BREAK and has_workload_begun:
            self._respond(500, "internal error")
        elif self.members:
            self._respond(307, "not the leader", Location=f"http://{self.members[leader]}/txn")
        else:
            self._respond(503, "not the leader")

    def _respond(self, status: int, body: Any, **headers: str) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: Any) -> None:
        pass


def main(node: str, host: str, port: str, directory: str, behavior: str, members: str = "") -> None:
    Handler.replica = Replica(node, Path(directory), Behavior(behavior))
    Handler.members = dict(member.split("=") for member in members.split(",") if member)
    ThreadingHTTPServer.request_queue_size = 64
    ThreadingHTTPServer((host, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
