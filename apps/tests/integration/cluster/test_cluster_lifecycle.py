"""Tests of how a simulated cluster, or one with request faults, starts and ends."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

import weaklink
from tests.integration.cluster.test_cluster_lifecycle import (
    PYTEST,
    check_crash_is_raised,
    check_database_url,
    check_failed_start,
    check_nothing_outlives_pytest,
)
from tests.support.cluster_plans import bundled_zookeeper_plan, two_tier_plan
from tests.support.live.leaked_processes import find_processes
from tests.support.manual import read_section
from tests.support.paths import ROOT
from weaklink.harness.base.errors import FaultError

pytestmark = pytest.mark.live


@pytest.fixture
def token() -> Iterator[str]:
    """Return a text that marks the processes of a test, and kill those that remain."""
    token = uuid.uuid4().hex
    yield token
    for pid in find_processes(token):
        os.kill(pid, signal.SIGKILL)


@pytest.mark.real
@pytest.mark.needs("hosts: namespaces")
def test_packet_filter_partitions_but_cannot_disrupt_requests() -> None:
    with weaklink.start(two_tier_plan(), "driver_options.network_backend=nft") as cluster:
        with cluster.partition("api", "db"):
            assert httpx.get(cluster.url("api") + "/backend/0.2", timeout=60).status_code == 502
        with pytest.raises(FaultError, match="needs TCP relays"):
            cluster.http_fault("db")


@pytest.mark.real
def test_documented_tests_pass_under_xdist(tmp_path: Path) -> None:
    page = read_section("python.md", "Inject faults in a pytest test")
    page += (ROOT / "apps/docs/how-to/pytest.md").read_text()
    for name, text in re.findall(r"<!-- example: (\S+) -->\n```\w+\n(.*?)^```$", page, re.M | re.S):
        (tmp_path / name).write_text(text)
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    result = subprocess.run(
        [*PYTEST, "-n", "2"], cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert "9 passed" in result.stdout and result.returncode == 0, result.stdout


@pytest.mark.real
@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGINT])
def test_nothing_outlives_pytest(tmp_path: Path, token: str, signum: int) -> None:
    check_nothing_outlives_pytest(tmp_path, token, "sim", signum)


@pytest.mark.real
def test_context_manager_raises_for_a_crash_and_keeps_the_logs() -> None:
    check_crash_is_raised("sim")


@pytest.mark.real
def test_failed_start_shows_the_log() -> None:
    check_failed_start("sim")


@pytest.mark.real
@pytest.mark.needs("system: postgres", "simulated C code and databases")
def test_database_url_has_working_credentials() -> None:
    check_database_url("sim")


def test_bundled_system_has_no_http_faults_or_stubs() -> None:
    with weaklink.start(bundled_zookeeper_plan()) as cluster:
        assert type(cluster) is weaklink.Cluster
