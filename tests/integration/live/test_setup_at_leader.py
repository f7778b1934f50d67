"""`post_start` reaches the node that accepts it."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.scenario import GetView, run_scenario
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.driver import LiveDriver

pytestmark = pytest.mark.live

# Only the leader accepts a POST. Each node logs those that it gets.
NODE_SOURCE = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

name, leader, address, port, log = sys.argv[1:]
open(log, "w").close()

class Node(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"leader" if name == leader else b"follower")

    def do_POST(self):
        with open(log, "a") as file:
            print(self.path, file=file)
        self.send_response(200 if name == leader else 400)
        self.end_headers()

HTTPServer((address, int(port)), Node).serve_forever()
"""
ROLE = {"get": "/role", "names": {"leader": "leader", "follower": "follower"}}


def start(directory: Path, leader: str = "n2", **options: Any) -> list[list[str]]:
    """Start three nodes, and return the paths that each was asked for."""
    arguments = ["{node}", leader, "{address}", "{client}", "{data}/log"]
    options |= {
        "files": {"node.py": NODE_SOURCE},
        "command": [sys.executable, "node.py", *arguments],
        "client": {"http": {"read": {"get": "/"}}},
    }

    def scenario() -> Any:
        yield GetView()

    run_scenario(
        LiveDriver(), scenario, system="program", system_options=options, directory=directory
    )
    return [(directory / node / "data/log").read_text().split() for node in ("n1", "n2", "n3")]


def test_steps_go_to_the_next_node_after_a_refusal_and_stay_there(tmp_path: Path) -> None:
    steps = [{"post": "/a"}, {"post": "/b", "node": "leader"}]
    assert start(tmp_path, post_start=steps) == [["/a"], ["/a", "/b"], []]


def test_step_for_the_leader_goes_only_there_if_roles_are_known(tmp_path: Path) -> None:
    step = {"post": "/{leader_node}", "node": "leader"}
    assert start(tmp_path, post_start=step, role=ROLE) == [[], ["/n2"], []]


def test_step_that_names_its_node_stays_there_and_is_blamed(tmp_path: Path) -> None:
    with pytest.raises(InfrastructureError) as raised:
        start(tmp_path, post_start={"post": "/a", "node": "n1"}, startup_timeout="4s")
    assert raised.value.code == ErrorCode.SETUP_REQUEST_FAILED
    assert not (tmp_path / "n2/data/log").read_text()
