"""Each way in which a command could find a container engine leads to a refusal."""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from apps.tests.support.scenario_runs import run_session, send_all
from weaklink.apps.sweep.scenario.command_engine import EXPLANATION, REFUSAL
from weaklink.apps.sweep.scenario.ports import ScenarioClient
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.executors import subprocess_run

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]

PRELUDE = """
import httpx, os, sys
def assert_refused(address):
    transport = httpx.HTTPTransport(uds=address.removeprefix("unix://"))
    client = httpx.Client(transport=transport, timeout=60)
    response = client.post("http://docker/build", content=bytes(10**6))
    assert response.json() == dict(message=sys.argv[1]), address
"""


@pytest.fixture
def home() -> Iterator[Path]:
    """Yield a directory whose path is short enough for sockets."""
    with ScratchDirectory(parent="/tmp") as path:
        yield path


def run_twice(directory: Path, code: str, variables: dict[str, str]) -> list[str]:
    """Return the failure of each execution. The status 42 means that `code` ran to its end."""

    async def execute(scenario: ScenarioClient) -> list[str]:
        first = await send_all(await scenario.start("command", 0))
        return first + await send_all(await scenario.start("command", 0))

    cwd = directory / "project"
    cwd.mkdir()
    argv = [sys.executable, "-c", f"{PRELUDE}{code}\nsys.exit(42)", REFUSAL]
    workload = {"command": argv, "cwd": str(cwd), "environment": variables}
    failures, _ = run_session(directory, execute, workload=workload)
    assert all("status 42" in failure for failure in failures), failures
    return failures


def write_context(config: Path, name: str, socket_path: Path) -> None:
    file = config / "contexts/meta" / name / "meta.json"
    file.parent.mkdir(parents=True)
    file.write_text(json.dumps({"Endpoints": {"docker": {"Host": f"unix://{socket_path}"}}}))


def test_plans_variables_are_replaced_without_namespaces(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unshare, "has_admin_capability", lambda: False)
    variables = {
        "DOCKER_HOST": "tcp://127.0.0.1:2375",
        "CONTAINER_HOST": "ssh://localhost",
        "DOCKER_CONTEXT": "desktop",
        "CONTAINER_CONNECTION": "machine",
        "DOCKER_TLS_VERIFY": "1",
    }
    code = """
for name in ("DOCKER_CONTEXT", "CONTAINER_CONNECTION", "DOCKER_TLS_VERIFY"):
    assert name not in os.environ, name
if not os.path.exists("tried"):
    open("tried", "w")
    assert_refused(os.environ["DOCKER_HOST"])
    assert_refused(os.environ["CONTAINER_HOST"])
"""
    first, second = run_twice(tmp_path, code, variables)
    assert EXPLANATION in first
    assert EXPLANATION not in second


@pytest.mark.skipif(not unshare.has_admin_capability(), reason="mounting needs root")
def test_sockets_and_storage_are_hidden_only_from_the_command(
    tmp_path: Path, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = ("docker.sock", "podman/podman.sock", "shell", "plan", "context", "plan-context")
    paths = [str(home / name) for name in names]
    volumes = home / ".local/share/containers/storage/volumes"
    volumes.mkdir(parents=True)
    (home / "podman").mkdir()
    (home / "link").symlink_to("shell")
    write_context(home / ".docker", "unselected", home / "context")
    write_context(home / ".docker", "stopped", home / "missing")
    write_context(home / "config", "other", home / "plan-context")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(home))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{home}/link")
    variables = {"CONTAINER_HOST": f"unix://{home}/plan", "DOCKER_CONFIG": f"{home}/config"}
    code = f"""
assert not os.path.exists({str(volumes)!r})
for path in {paths!r}:
    assert_refused(path)
"""
    with ExitStack() as stack:
        for path in paths:
            stack.enter_context(socket.create_server(path, family=socket.AF_UNIX))
        run_twice(tmp_path, code, variables)
        for path in paths:
            stack.enter_context(socket.socket(socket.AF_UNIX)).connect(path)
    assert volumes.exists()


def test_command_gets_namespaces_even_if_the_nodes_are_remote(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(unshare, "can_gain_capabilities", lambda: True)
    monkeypatch.setattr(subprocess_run, "run_in_subprocess", lambda *_: "isolated")
    plan = load_plan(
        {
            "system": {"services": {"api": {"command": ["sleep", "60"]}}},
            "workload": {"command": ["true"]},
            "hosts": ["ssh://localhost"],
        }
    )
    assert subprocess_run.run_in_user_namespace(lambda _: "direct", plan) == "isolated"
