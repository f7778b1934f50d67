"""A command reaches the run's containers at the ports that the Compose file publishes."""

from __future__ import annotations

import sys

from apps.tests.support.container_engines import DOCKER_GROUP, PODMAN, EngineSession, on_engines
from tests.support.paths import ROOT

COMPOSE = """
services:
  cache: {image: "redis:7", ports: ["6380:6379"]}
  api:
    image: python:3.13-alpine
    command: [python, -m, http.server, "8000"]
    ports: ["8123:8000"]
    depends_on: [cache]
"""
TEST = """
import httpx, redis
assert redis.Redis(port=6380).ping()
httpx.get("http://localhost:8123/").raise_for_status()
"""
SESSION = """
from weaklink.harness.drivers.live.platforms.namespaces import unshare
unshare.enter_user_namespace()
import pathlib, socket, sys
from apps.tests.support.scenario_runs import run_session, send_all

async def execute(scenario):
    return await send_all(await scenario.start("command", 0))

keys = {"system": {"compose": "compose.yaml"}, "workload": {"command": [sys.executable, "e2e.py"]}}
with socket.create_server(("127.0.0.1", 8123)):
    print(run_session(pathlib.Path.cwd(), execute, **keys)[0])
"""


@on_engines(DOCKER_GROUP, PODMAN)
def test_published_port_leads_to_the_gate_instead_of_the_users_copy(engine: EngineSession) -> None:
    engine.write_files({"compose.yaml": COMPOSE, "e2e.py": TEST})
    result = engine.run(sys.executable, "-c", SESSION, PYTHONPATH=str(ROOT))
    assert result.stdout.strip() == "['GET / 200', '']"
