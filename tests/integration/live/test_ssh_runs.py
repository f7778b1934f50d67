"""Tests of runs on three remote hosts, including the loss of a host."""

from __future__ import annotations

import logging
import os
import shutil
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

from tests.integration.live.test_log_role_assertion_checks import (
    assert_restart_violations_reported,
    fake_node_plan,
)
from tests.integration.live.test_run_isolation import run_in_client
from tests.support.builders.quorum_store import make_quorum_store_plan
from tests.support.conformance.driver_conformance import CONFORMANCE_CHECKS, run_conformance_checks
from tests.support.conformance.scenario import InjectActions, RunOp, WaitFor, run_scenario
from tests.support.live.driver_on_hosts import LiveDriverOnHosts
from tests.support.live.leaked_processes import wait_for_leaked_processes
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.live.ssh_servers import SshTestServers, run_checked, start_ssh_servers
from tests.support.paths import SCRIPT_PYTHONPATH
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.actions import PauseNode

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.xdist_group("sshd"),  # The servers are created once.
    pytest.mark.needs("hosts: [ssh://...]", "SSH server", "hosts: namespaces"),
]
SECOND = 1_000_000_000


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshTestServers]:
    with start_ssh_servers(tmp_path_factory.mktemp("sshds")) as started:
        yield started


@pytest.fixture
def sshd(
    servers: SshTestServers, run_token: str, monkeypatch: pytest.MonkeyPatch
) -> Iterator[SshTestServers]:
    """Yield the servers. At teardown, check for leftovers and restart them."""
    monkeypatch.setenv("HOME", str(servers.home))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    try:
        yield servers
        assert servers.wait_for_leftovers(run_token) == {}
        assert set(wait_for_leaked_processes(run_token, 5)) <= {os.getpid()}
    finally:
        for i in range(1, 4):
            servers.stop_host(i)
            servers.start_server(i)


@pytest.mark.parametrize(
    "group",
    [
        pytest.param(group, marks=[pytest.mark.slow] if group == "runs" else [])
        for group in CONFORMANCE_CHECKS
    ],
)
def test_driver_conformance_on_remote_hosts(
    group: str, sshd: SshTestServers, tmp_path: Path
) -> None:
    scenarios = CONFORMANCE_CHECKS[group]
    if group == "clocks":  # Remote clocks are only accurate to half a round trip.
        scenarios = (*(partial(clock, tolerance=SECOND) for clock in scenarios[:2]), *scenarios[2:])
    run_conformance_checks(lambda: LiveDriverOnHosts(tuple(sshd.hosts)), tmp_path, *scenarios)


@pytest.mark.parametrize(
    "name",
    [
        "demo-craq",
        "demo-zookeeper",
        "craq-partition",
        pytest.param("databases/etcd-faults", marks=pytest.mark.needs("system: etcd")),
    ],
)
def test_remote_plan_has_expected_verdict(name: str, sshd: SshTestServers, tmp_path: Path) -> None:
    outcome = run_until_conclusive(load_remote_plan(name, sshd), tmp_path)
    assert not {
        check_name: check for check_name, check in outcome.results.items() if check.exit_code
    }
    assert outcome.directory is not None
    assert {p.parent.name for p in outcome.directory.rglob("node.log")} >= {"n1", "n2", "n3"}


@pytest.mark.parametrize(
    ("victim", "reason"),
    [
        ("host", "the connection closed"),
        ("agent", "the remote agent exited"),
        ("server", "the connection closed"),
    ],
)
def test_lost_host_ends_the_run_with_one_error_and_its_history_is_kept(
    victim: str, reason: str, sshd: SshTestServers, tmp_path: Path
) -> None:
    host = sshd.hosts[1]
    message, run_dir = run_with_host_failure(
        sshd,
        tmp_path,
        lambda: sshd.kill_processes(2, server=victim != "agent", agent=victim != "server"),
    )
    assert message.startswith(f"{host} was lost: {reason}, at ")
    assert (
        message.endswith(" s after connecting; it was running n2, m2, z3") and "\n" not in message
    )
    assert (run_dir / "history.jsonl").read_text().count('"type":"ok"') > 20
    logs = {p.parent.name for p in run_dir.rglob("node.log")}
    assert logs >= {"n1", "n2", "n3"}  # The log of n2 is partial.


def test_remote_logs_and_assertions_are_checked(sshd: SshTestServers, tmp_path: Path) -> None:
    source = fake_node_plan("broken")
    _, script, *arguments = source["system"]["command"]
    project = tmp_path / "project"
    site_packages = Path(pytest.importorskip("antithesis").__path__[0]).parent
    for directory in site_packages.glob("antithesis*"):  # The package and its metadata.
        shutil.copytree(directory, project / directory.name)
    shutil.copy(script, project / "node.py")
    source["system"] |= {"command": ["python3", "node.py", *arguments], "cwd": str(project)}
    plan = load_plan(source | {"driver": "live", "hosts": list(sshd.hosts)})
    assert_restart_violations_reported(run_plan(plan, RunOptions(results_dir=tmp_path / "runs")))


def test_remote_node_may_refuse_a_corrupt_file(sshd: SshTestServers, tmp_path: Path) -> None:
    command = ["python3", "store.py", "{node}", "{client}", "{data}", "{peers}"]
    plan = make_quorum_store_plan(
        system={"command": command}, driver="live", hosts=list(sshd.hosts)
    )
    result = run_plan(plan, RunOptions(results_dir=tmp_path))
    assert result.exit_code == 0
    assert result.results["faults-applied"].data["disk corrupt-file"]["refused"] == 1


def test_remote_nodes_get_clean_environment_and_commands_are_logged(
    sshd: SshTestServers, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    service = {"command": ["sh", "-c", "env; sleep 100"], "environment": {"NAMED": "1"}}
    plan = {
        "system": {"services": {"worker": service | run_in_client(["true"])}},
        "workload": "load",
        "driver": "live",
        "hosts": list(sshd.hosts)[:1],
        "time_limit": "1s",
        "recovery_time": "0s",
    }
    with caplog.at_level(logging.DEBUG, "weaklink"):
        result = run_plan(load_plan(plan), RunOptions(results_dir=tmp_path))
    assert result.directory
    log = (result.directory / "worker1/node.log").read_text()
    assert "NAMED=1" in log and "HOME=/tmp/weaklink-" in log and "SSH_CONNECTION" not in log
    assert any(line.startswith("ssh://") and "sleep 100" in line for line in caplog.messages)


def test_uploaded_executable_and_module_run_without_root(
    sshd: SshTestServers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("start").write_text('#!/bin/sh\nexec python3 "$@"\n')
    Path("start").chmod(0o755)
    Path("worker.py").write_text("import time\nprint('working', flush=True)\ntime.sleep(100)\n")
    service = {"command": ["./start", "-m", "worker"], "healthcheck": {"log": "working"}}
    plan = {
        "system": {"services": {"worker": service | run_in_client(["true"])}},
        "workload": "load",
        "driver": "live",
        "hosts": sshd.list_urls("guest")[:1],
        "time_limit": "1s",
        "recovery_time": "0s",
    }
    result = run_plan(load_plan(plan), RunOptions(results_dir=tmp_path / "runs"))
    assert result.directory
    assert "working" in (result.directory / "worker1/node.log").read_text()


def test_unresponsive_host_is_declared_lost_after_timeout(
    sshd: SshTestServers, tmp_path: Path
) -> None:
    namespace = sshd.namespaces[1]

    def disconnect() -> None:
        run_checked("ip", "-n", namespace, "link", "set", "eth0", "down")

    try:
        message, _ = run_with_host_failure(sshd, tmp_path, disconnect)
        assert message.startswith(f"{sshd.hosts[1]} has not responded for 15 s, at ")
        assert sshd.wait_for_leftovers(os.environ["WEAKLINK_RUN"], 20) == {}
    finally:
        run_checked("ip", "-n", namespace, "link", "set", "eth0", "up")


def test_port_in_use_on_remote_host_is_reported(
    sshd: SshTestServers, tmp_path: Path, ports: list[int]
) -> None:
    taken = ports[10]  # The first port of n1, after nine link ports.
    address = sshd.addresses[0]
    bind = f"import socket; s = socket.create_server(('{address}', {taken})); input()"
    command = ["ip", "netns", "exec", sshd.namespaces[0], sys.executable, "-c", bind]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as squatter:
        time.sleep(0.3)
        try:
            with pytest.raises(InfrastructureError) as error:
                run_scenario(
                    LiveDriverOnHosts(tuple(sshd.hosts), {"base_port": ports[0]}),
                    idle_scenario,
                    directory=tmp_path,
                )
        finally:
            squatter.kill()
    assert str(error.value) == f"port {taken} of {address} is in use: node n1 needs this port"


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGINT])
def test_signal_to_controller_cleans_up_with_paused_node(
    signum: int, sshd: SshTestServers, run_token: str, tmp_path: Path
) -> None:
    script = str(Path(__file__).with_name("controller.py"))
    argv = [sys.executable, script, str(tmp_path), "0", "--hosts", ",".join(sshd.hosts)]
    environment = {**os.environ, "PYTHONPATH": SCRIPT_PYTHONPATH}
    with subprocess.Popen(argv, stdout=subprocess.PIPE, env=environment) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"paused")
        assert sshd.wait_for_leftovers(run_token, 0)
        process.send_signal(signum)
        assert process.wait(10) == (-9 if signum == signal.SIGKILL else 130)


def test_nodes_are_assigned_round_robin_to_fewer_hosts(
    sshd: SshTestServers, tmp_path: Path
) -> None:
    def scenario() -> Any:
        completions = yield [
            RunOp("put", 1, node="n1"),
            RunOp("put", 2, node="n2"),
            RunOp("put", 3, node="n3"),
        ]
        assert [op.type for op in completions] == ["ok"] * 3
        yield InjectActions((PauseNode("n3"),))

    result = run_scenario(
        LiveDriverOnHosts((sshd.hosts[0], sshd.hosts[2])), scenario, directory=tmp_path
    )
    assert set(result.driver_result.node_states) == {"n1", "n2", "n3"}


def test_custom_system_runs_on_remote_hosts(
    sshd: SshTestServers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "own_system.py").write_text(
        "from weaklink.harness.interfaces.system import plugin\n"
        "from echo_system import system\n\n\n"
        "@plugin\ndef mine(nodes, **options):\n    return system(nodes=nodes, **options)\n"
    )
    monkeypatch.syspath_prepend(str(tmp_path))

    def scenario() -> Any:
        completion = yield RunOp("echo", 7, node="n1")
        assert (completion.type, completion.value) == ("ok", 7)

    hosts = tuple(sshd.hosts)
    run_scenario(
        LiveDriverOnHosts(hosts), scenario, system="own_system:mine", directory=tmp_path / "run"
    )


def load_remote_plan(name: str, sshd: SshTestServers) -> Plan:
    plan = load_plan(find_bundled_plan(name))
    return replace(plan, driver=DriverMode.LIVE, hosts=tuple(sshd.hosts), seed=3)


def run_with_host_failure(
    sshd: SshTestServers, results: Path, fail_host: Callable[[], None]
) -> tuple[str, Path]:
    """Call `fail_host` after 50 operations, and return the run's error message and directory."""
    failure_times = []

    def on_status(_: Any, ops: Any) -> None:
        if len(ops) > 50 and not failure_times:
            failure_times.append(time.monotonic())
            fail_host()

    with pytest.raises(InfrastructureError) as error:
        run_plan(
            load_remote_plan("demo-craq", sshd),
            RunOptions(results_dir=results, on_status=on_status),
        )
    assert failure_times
    return str(error.value), (results / "current").resolve()


def idle_scenario() -> Any:
    yield WaitFor(SECOND)
