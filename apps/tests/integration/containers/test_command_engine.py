"""A sweep's command cannot change anything on a real container engine."""

from __future__ import annotations

import json
import shlex

import pytest

from apps.tests.support.container_engine_main import SOCKETS
from apps.tests.support.container_engines import (
    DOCKER,
    DOCKER_GROUP,
    ENGINE_KINDS,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from weaklink.apps.compose.containers.compose_command import find_compose
from weaklink.apps.sweep.scenario.command_engine import EXPLANATION, REFUSAL

COMPOSE = """
name: shop
services:
  api:
    image: python:3.13-alpine
    command: [python, -m, http.server, "8000"]
    ports: ["8000:8000"]
    volumes: ["data:/data"]
  tests:
    image: python:3.13-alpine
    profiles: [test]
    depends_on: [api]
    command: [python, -c, pass]
volumes: {data: {}}
"""


@on_engines(DOCKER, DOCKER_GROUP, PODMAN, slow=DOCKER_GROUP)
def test_command_does_not_start_the_users_project(engine: EngineSession) -> None:
    run_tests = shlex.join([*find_compose(), "run", "--rm", "tests"])
    socket = SOCKETS[ENGINE_KINDS[engine.situation]]
    attempts = [run_tests, f"DOCKER_HOST=unix://{socket} {run_tests}"]
    if engine.situation == PODMAN:
        shell = shlex.join(f"{name}={value}" for name, value in engine.environment.items())
        attempts += [f"env {shell} podman volume create shop_remote"]
        attempts += [f"env -i {shell} podman volume create shop_direct"]
    else:
        attempts += [f"env -u DOCKER_HOST {run_tests}"]
    # The script fails only if every attempt does.
    engine.write_files({"compose.yaml": COMPOSE, "e2e.sh": " || ".join(attempts)})

    result = engine.run("weaklink", "sweep", "compose.yaml", "--", "sh", "e2e.sh")

    assert not [resource for resource in engine.list_resources() if "shop" in resource]
    output = " ".join((result.stdout + result.stderr).split())
    assert result.returncode != 0
    assert "exited with status" in output
    assert EXPLANATION in output
    assert output.count(REFUSAL) >= 2


APP = """
import http.server, sqlite3

db = sqlite3.connect("/data/db", isolation_level=None)
db.execute("create table if not exists orders (n)")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        db.execute("insert into orders values (1)")
        self.send_response(204)
        self.end_headers()

http.server.HTTPServer(("", 8000), Handler).serve_forever()
"""


@on_engines(DOCKER_GROUP, PODMAN, REMOTE_TCP)
@pytest.mark.parametrize(("start", "host"), [("run --rm tests", "api"), ("exec api", "localhost")])
def test_plain_command_runs_in_the_private_copy(
    engine: EngineSession, start: str, host: str
) -> None:
    compose = COMPOSE.replace('-m, http.server, "8000"', f"-c, {json.dumps(APP)}")
    engine.write_files({"compose.yaml": compose, "plan.yaml": "system: {compose: compose.yaml}"})
    # The output is larger than a pipe's buffer.
    test = f"import urllib.request as r; print(*range(99999)); r.urlopen('http://{host}:8000', b'')"
    command = ("docker", "compose", *start.split(), "python", "-c", test)

    result = engine.run("weaklink", "sweep", "plan.yaml", "--list", "--", *command)

    assert "POST / normally: +1 " in result.stdout + result.stderr
    assert not [resource for resource in engine.list_resources() if "shop" in resource]
