"""Run kazoo's own tests, and ZooKeeper's command-line client, against the bundled ZooKeeper."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kazoo.protocol.serialization import SetData

import weaklink
from tests.support.cluster_plans import bundled_zookeeper_plan
from tests.support.manual import read_section
from tests.support.paths import ROOT
from tests.support.zookeeper_wire import WireSession

pytestmark = [pytest.mark.live, pytest.mark.real]

ZK_CLI = Path("/usr/share/zookeeper/bin/zkCli.sh")
KAZOO_VERSION = "2.11.0"
KAZOO_MODULES = ("client", "lock", "election", "barrier", "counter", "queue", "watchers")
KAZOO_TEST_COUNT = 191
EXCLUDED_TESTS = {  # From test_client.py, each with the unsupported feature that it needs.
    "TestAuthentication::test_add_auth_on_reconnect": "authentication",
    "TestAuthentication::test_async_auth": "authentication",
    "TestAuthentication::test_auth": "authentication",
    "TestAuthentication::test_connect_auth": "authentication",
    "TestAuthentication::test_unicode_auth": "authentication",
    "TestClient::test_create_makepath_incompatible_acls": "digest ACLs",
    "TestClient::test_get_acls": "digest ACLs",
    "TestClientTransactions::test_default_acl": "digest ACLs",
    "TestClient::test_set_acls": "setACL",
    "TestClient::test_set_acls_empty": "setACL",
    "TestClient::test_set_acls_no_node": "setACL",
    "TestReconfig::test_add_remove_observer": "reconfig",
    "TestReconfig::test_bad_input": "reconfig",
    "TestReconfig::test_no_super_auth": "reconfig",
    "TestSSLClient::test_create": "TLS",
}


@pytest.fixture
def kazoo_source(tmp_path: Path) -> Path:
    """Download and unpack kazoo's source distribution."""
    download = [sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary", "kazoo"]
    result = subprocess.run(
        [*download, f"kazoo=={KAZOO_VERSION}"], cwd=tmp_path, capture_output=True, text=True
    )
    if result.returncode:
        pytest.skip(f"pip cannot download kazoo's source distribution: {result.stderr[-200:]}")
    subprocess.run(["tar", "xf", f"kazoo-{KAZOO_VERSION}.tar.gz"], cwd=tmp_path, check=True)
    return tmp_path / f"kazoo-{KAZOO_VERSION}"


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_kazoo_passes_its_own_tests(kazoo_source: Path) -> None:
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.kazoo_cluster_plugin"]
    command += ["-q", "-o", "addopts=", "-o", "log_cli=false", "--disable-warnings"]
    command += [f"kazoo/tests/test_{module}.py" for module in KAZOO_MODULES]
    command += [f"--exclude=kazoo/tests/test_client.py::{name}" for name in EXCLUDED_TESTS]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    result = subprocess.run(
        command, cwd=kazoo_source, env=environment, capture_output=True, text=True
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert f"{KAZOO_TEST_COUNT - len(EXCLUDED_TESTS)} passed" in result.stdout


class ZkCli:
    """A running zkCli.sh."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def enter(self, command: str) -> None:
        print(command, file=self._process.stdin, flush=True)

    def expect(self, pattern: str) -> None:
        """Read the output up to the first line that matches."""
        assert self._process.stdout is not None
        for line in self._process.stdout:
            sys.stdout.write(line)  # For the report of a failure.
            if re.search(pattern, line):
                return
        pytest.fail(f"zkCli.sh exited before it printed {pattern!r}")


@pytest.fixture
def cluster() -> Iterator[weaklink.Cluster]:
    with weaklink.start(bundled_zookeeper_plan()) as started:
        yield started


@pytest.mark.skipif(not ZK_CLI.exists(), reason="needs zkCli.sh: apt install zookeeper")
def test_zkcli_creates_lists_and_keeps_a_watch_across_a_reconnect(
    cluster: weaklink.Cluster,
) -> None:
    with subprocess.Popen(
        [ZK_CLI, "-server", cluster.url(client="cli")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        cli = ZkCli(process)
        cli.expect("state:SyncConnected")
        cli.enter("create /app first")
        cli.expect("Created /app")
        cli.enter("ls -w /app")
        cli.expect(r"\[\]")
        cli.enter("create -s -e /app/worker-")
        cli.expect("type:NodeChildrenChanged path:/app")
        cli.enter("ls /app")
        cli.expect(r"\[worker-0000000000\]")
        cli.enter("get -w /app")
        cli.expect("first$")
        with cluster.partition("cli", require_effect=False):
            cluster.reset("cli")
            with closing(WireSession(cluster.url("n1"))) as other:
                other.call(SetData("/app", b"second", -1))
        cli.expect("type:NodeDataChanged path:/app")
        cluster.expire_session("cli")
        cli.expect("state:Expired")
        cli.enter("quit")


@pytest.mark.nightly
def test_documented_tests_pass_and_find_the_documented_bug(tmp_path: Path) -> None:
    page = read_section("bundled-systems.md", "Test your ZooKeeper client code")
    for name, text in re.findall(r"<!-- example: (\S+) -->\n```\w+\n(.*?)^```$", page, re.M | re.S):
        (tmp_path / name).write_text(text)
    command = [sys.executable, "-B", "-m", "pytest", "-x"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert "3 passed" in result.stdout, result.stdout
    worker = tmp_path / "worker.py"
    worker.write_text(worker.read_text().replace("!= KazooState.CONNECTED", "== KazooState.LOST"))
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert re.search(r"> +assert not alice.is_leader", result.stdout), result.stdout
