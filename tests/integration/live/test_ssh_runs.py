"""Runs over three remote hosts, and what becomes of them when one of those is lost."""

from __future__ import annotations

import logging
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.integration.live.test_said import assert_is_broken, talkers
from tests.support.live.driver_on_hosts import Over
from tests.support.live.leaked_processes import left_after
from tests.support.live.slow_machine import observed
from tests.support.live.ssh_servers import Sshds, run, sshds
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.nemesis import Pause
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.testing.driver_conformance import PROMISES, keep
from weaklink.harness.testing.scenario import Act, Do, Rest, tell

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.xdist_group("sshd"),  # servers are made once
    pytest.mark.needs("hosts: [ssh://...]", "being such a host", "hosts: namespaces"),
]
SECOND = 1_000_000_000


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshds]:
    with sshds(tmp_path_factory.mktemp("sshds")) as made:
        yield made


@pytest.fixture
def there(servers: Sshds, token: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sshds]:
    """The servers; a test may end any of them, and must leave nothing behind on one."""
    monkeypatch.setenv("HOME", str(servers.home))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    try:
        yield servers
        assert servers.left(token) == {}
        assert set(left_after(token, 5)) <= {os.getpid()}
    finally:
        for i in range(1, 4):
            servers.stop(i)
            servers.serve(i)


@pytest.mark.parametrize(
    "group", [pytest.param(group, marks=[pytest.mark.ci] * (group == "runs")) for group in PROMISES]
)
def test_driver_keeps_its_promises_over_remote_hosts(
    group: str, there: Sshds, tmp_path: Path
) -> None:
    promises = PROMISES[group]
    if group == "clocks":  # are compared over the network, to half of a round trip
        promises = (*(partial(clock, apart=SECOND) for clock in promises[:2]), *promises[2:])
    keep(lambda: Over(tuple(there.hosts)), tmp_path, *promises)


@pytest.mark.parametrize(
    "name",
    [
        "demo-craq",
        "demo-zookeeper",
        "craq-partition",
        pytest.param("databases/etcd-faults", marks=pytest.mark.needs("system: etcd")),
    ],
)
def test_plan_comes_out_as_it_expects(name: str, there: Sshds, tmp_path: Path) -> None:
    outcome = observed(over(name, there), tmp_path)
    assert not {n: j for n, j in outcome.results.items() if j.exit}
    assert outcome.folder is not None
    assert {p.parent.name for p in outcome.folder.rglob("node.log")} >= {"n1", "n2", "n3"}


@pytest.mark.parametrize(
    ("how", "what"),
    [
        ("host", "the connection ended"),
        ("agent", "the agent there has ended"),
        ("server", "the connection ended"),
    ],
)
def test_lost_host_ends_the_run_with_one_error_and_its_history_is_kept(
    how: str, what: str, there: Sshds, tmp_path: Path
) -> None:
    host = there.hosts[1]
    message, folder = lost(
        there, tmp_path, lambda: there.die(2, server=how != "agent", agent=how != "server")
    )
    assert message.startswith(f"{host} was lost: {what}, at ")
    assert message.endswith(" s after it was opened; there ran n2, m2, z3") and "\n" not in message
    assert (folder / "history.jsonl").read_text().count('"type":"ok"') > 20
    logs = {p.parent.name for p in folder.rglob("node.log")}
    assert logs >= {"n1", "n2", "n3"}  # of n2 what it had written until then


def test_what_nodes_log_and_assert_there_is_judged_here(there: Sshds, tmp_path: Path) -> None:
    plan = load_plan(talkers("broken") | {"driver": "live", "hosts": [*there.hosts]})
    assert_is_broken(run_plan(plan, RunOptions(results=tmp_path)))


def test_remote_nodes_do_not_inherit_the_login_environment_and_their_commands_are_logged(
    there: Sshds, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    service = {"command": ["sh", "-c", "env; sleep 100"], "environment": {"NAMED": "1"}}
    plan = {
        "system": {"services": {"worker": service}},
        "workload": {"operations": {"nothing": {"run": ["true"]}}},
        "properties": [{"name": "runs", "always": {"run": ["echo", "1"], "expect": {"equals": 1}}}],
        "driver": "live",
        "hosts": [*there.hosts][:1],
        "time_limit": "1s",
        "recovery_time": "0s",
    }
    with caplog.at_level(logging.DEBUG, "weaklink"):
        result = run_plan(load_plan(plan), RunOptions(results=tmp_path))
    assert result.folder
    log = (result.folder / "worker1/node.log").read_text()
    assert "NAMED=1" in log and "HOME=/tmp/weaklink-" in log and "SSH_CONNECTION" not in log
    assert any(line.startswith("ssh://") and "sleep 100" in line for line in caplog.messages)


def test_host_that_falls_silent_is_lost_after_a_while(there: Sshds, tmp_path: Path) -> None:
    space = there.spaces[1]

    def cut() -> None:
        run("ip", "-n", space, "link", "set", "eth0", "down")

    try:
        message, _ = lost(there, tmp_path, cut)
        assert message.startswith(f"{there.hosts[1]} has said nothing for 15 s, at ")
        assert there.left(os.environ["WEAKLINK_RUN"], 20) == {}
    finally:
        run("ip", "-n", space, "link", "set", "eth0", "up")


def test_port_that_is_taken_on_a_host_is_named(
    there: Sshds, tmp_path: Path, ports: list[int]
) -> None:
    taken, address = ports[10], there.addresses[0]  # n1's first, after nine links
    bind = f"import socket; s = socket.create_server(('{address}', {taken})); input()"
    command = ["ip", "netns", "exec", there.spaces[0], sys.executable, "-c", bind]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as other:
        time.sleep(0.3)
        try:
            with pytest.raises(InfrastructureError) as error:
                tell(Over(tuple(there.hosts), {"base_port": ports[0]}), nothing, folder=tmp_path)
        finally:
            other.kill()
    assert str(error.value) == f"port {taken} of {address} is in use: node n1 asked for it"


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_signal_to_controller_leaves_nothing_though_a_node_is_stopped(
    number: int, there: Sshds, token: str, tmp_path: Path
) -> None:
    script = str(Path(__file__).with_name("controller.py"))
    words = [sys.executable, script, str(tmp_path), "0", "--hosts", ",".join(there.hosts)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "src")}
    with subprocess.Popen(words, stdout=subprocess.PIPE, env=environment) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"paused")
        assert there.left(token, 0)
        process.send_signal(number)
        assert process.wait(10) == (-9 if number == signal.SIGKILL else 130)


def test_nodes_go_round_where_hosts_are_fewer(there: Sshds, tmp_path: Path) -> None:
    def story() -> Any:
        done = yield [Do("put", 1, node="n1"), Do("put", 2, node="n2"), Do("put", 3, node="n3")]
        assert [op.type for op in done] == ["ok"] * 3
        yield Act((Pause("n3"),))

    told = tell(Over((there.hosts[0], there.hosts[2])), story, folder=tmp_path)
    assert set(told.ending.dumps) == {"n1", "n2", "n3"}


def test_system_of_ones_own_runs_there(
    there: Sshds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "own_system.py").write_text(
        "from weaklink.harness.contracts.system import for_plans\n"
        "from weaklink.harness.testing.echo import system\n\n\n"
        "@for_plans\ndef mine(nodes, **options):\n    return system(nodes=nodes, **options)\n"
    )
    monkeypatch.syspath_prepend(str(tmp_path))

    def story() -> Any:
        done = yield Do("echo", 7, node="n1")
        assert (done.type, done.value) == ("ok", 7)

    hosts = tuple(there.hosts)
    tell(Over(hosts), story, system="own_system:mine", folder=tmp_path / "run")


def over(name: str, there: Sshds) -> Plan:
    """A bundled plan over these hosts."""
    plan = load_plan(bundled_plan(name))
    return replace(plan, driver=DriverMode.LIVE, hosts=tuple(there.hosts), seed=3)


def lost(there: Sshds, results: Path, strike: Callable[[], None]) -> tuple[str, Path]:
    """What a run says whose host is struck after 50 operations, and where its history is."""
    struck = []

    def look(_: Any, ops: Any) -> None:
        if len(ops) > 50 and not struck:
            struck.append(time.monotonic())
            strike()

    with pytest.raises(InfrastructureError) as error:
        run_plan(over("demo-craq", there), RunOptions(results=results, on_status=look))
    assert struck
    return str(error.value), (results / "current").resolve()


def nothing() -> Any:
    yield Rest(SECOND)
