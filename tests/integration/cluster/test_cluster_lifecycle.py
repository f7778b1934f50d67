"""Tests of how a cluster starts, reports failures and is cleaned up."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

import weaklink
from tests.support.cluster_plans import two_tier_plan
from tests.support.live.leaked_processes import find_processes, wait_for_leaked_processes
from weaklink import InfrastructureError
from weaklink.harness.base.errors import PlanError, UserError

pytestmark = pytest.mark.live
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider"]

FAILING_TESTS = """
import contextlib, urllib.request
import pytest, weaklink

@pytest.fixture(scope="module")
def shared():
    with weaklink.start("plan.yaml") as cluster:
        yield cluster

def test_assertion(weaklink):
    cluster = weaklink.start("plan.yaml")
    with cluster.pause("db"):
        urllib.request.urlopen(cluster.url("api") + "/marker").close()
        assert 1 == 2

def test_crash(shared):
    with contextlib.suppress(OSError):
        urllib.request.urlopen(shared.url("db") + "/crash")

def test_after_the_crash(shared):
    pass
"""
BLOCKED_TEST = """
import pathlib, time

def test_blocked(weaklink):
    cluster = weaklink.start("plan.yaml")
    with cluster.pause("db"), cluster.kill("api"):
        pathlib.Path("blocked").touch()
        time.sleep(600)
"""


@pytest.fixture
def token() -> Iterator[str]:
    """Return a text that marks the processes of a test, and kill those that remain."""
    token = uuid.uuid4().hex
    yield token
    for pid in find_processes(token):
        os.kill(pid, signal.SIGKILL)


def write_project(directory: Path, source: str, token: str, driver: str = "live") -> None:
    plan = two_tier_plan()
    for name in ("db", "api"):
        plan["system"]["services"][name].setdefault("environment", {})["MARK"] = token
    (directory / "plan.yaml").write_text(json.dumps({**plan, "driver": driver}))
    (directory / "test_it.py").write_text(source)


def test_pytest_reports_faults_logs_and_crashes(tmp_path: Path, token: str) -> None:
    write_project(tmp_path, FAILING_TESTS, token)
    output = subprocess.run(PYTEST, cwd=tmp_path, capture_output=True, text=True).stdout
    assertion, crash = re.split(r"_ test_\w+ _", output)[1:]
    assert "fault: pause(db) from " in assertion and "GET /marker" in assertion
    assert "node db1 exited unexpectedly (exit code 3)" in crash and "crashing on purpose" in crash
    assert "2 failed, 1 passed in" in output
    assert find_processes(token) == []


def check_nothing_outlives_pytest(tmp_path: Path, token: str, driver: str, signum: int) -> None:
    write_project(tmp_path, BLOCKED_TEST, token, driver)
    # Unlike tmp_path, short enough for a Unix socket path.
    with tempfile.TemporaryDirectory() as temp_dir:
        environment = {**os.environ, "MARK": token, "TMPDIR": temp_dir}
        command = [*PYTEST, f"--basetemp={tmp_path / 'base'}"]
        with subprocess.Popen(
            command,
            cwd=tmp_path,
            env=environment,
            # A shell's background job ignores SIGINT, and so would its children.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        ) as process:
            try:
                while not (tmp_path / "blocked").exists():
                    assert process.poll() is None
                    time.sleep(0.02)
                assert len(find_processes(token)) >= 3  # pytest, the server and the database.
            finally:
                process.send_signal(signum)
        assert wait_for_leaked_processes(token, 60) == []
        deadline = time.monotonic() + 60
        while os.listdir(temp_dir) and time.monotonic() < deadline:
            time.sleep(0.05)
        assert os.listdir(temp_dir) == []


@pytest.mark.parametrize(
    "signum", [signal.SIGKILL, pytest.param(signal.SIGINT, marks=pytest.mark.real)]
)
def test_nothing_outlives_pytest(tmp_path: Path, token: str, signum: int) -> None:
    check_nothing_outlives_pytest(tmp_path, token, "live", signum)


def check_crash_is_raised(driver: str) -> None:
    with (
        pytest.raises(InfrastructureError) as raised,
        weaklink.start(two_tier_plan(), f"driver={driver}") as cluster,
        pytest.raises(httpx.TransportError),
    ):
        httpx.get(cluster.url("db") + "/crash", timeout=60)
    assert raised.value.code == "node-crashed"
    assert "no faults were injected" in raised.value.__notes__[0]
    assert "crashing on purpose" in cluster.logs("db")
    with pytest.raises(UserError, match="closed"):
        cluster.kill("api")


@pytest.mark.real
def test_context_manager_raises_for_a_crash_and_keeps_the_logs() -> None:
    check_crash_is_raised("live")


def check_failed_start(driver: str) -> None:
    command = [sys.executable, "-c", "raise SystemExit('no configuration')", "{client}"]
    with pytest.raises(InfrastructureError, match="no configuration") as raised:
        weaklink.start({"system": {"command": command}, "nodes": 1, "driver": driver})
    assert raised.value.code == "node-start-failed"


@pytest.mark.real
def test_failed_start_shows_the_log() -> None:
    check_failed_start("live")


def check_database_url(driver: str) -> None:
    import asyncpg

    async def query(url: str) -> object:
        connection = await asyncpg.connect(url)
        try:
            return await connection.fetchval("select 1")
        finally:
            await connection.close()

    with weaklink.start({"system": {"services": {"db": "postgres"}}, "driver": driver}) as cluster:
        assert asyncio.run(query(cluster.url())) == 1


@pytest.mark.real
@pytest.mark.needs("system: postgres")
def test_database_url_has_working_credentials() -> None:
    check_database_url("live")


def test_invalid_plans_are_rejected_with_their_location(tmp_path: Path) -> None:
    plan = tmp_path / "plan.yaml"
    plan.write_text("system:\n  services:\n    api: {command: [x], replics: 2}\nnodse: 1\n")
    with pytest.raises(PlanError) as raised:
        weaklink.start(plan)
    assert [issue.location.line for issue in raised.value.issues] == [3, 4]
    with pytest.raises(PlanError, match="'raft' has no URLs"):
        weaklink.start({"system": "raft"})
