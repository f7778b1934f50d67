"""Tests of conformance, link faults and cleanup for nodes in network namespaces."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.conformance.driver_conformance import (
    CONFORMANCE_CHECKS,
    N1_TO_N2,
    ScenarioCoroutine,
    expect_info,
    expect_ok,
    inject,
    run_conformance_checks,
    send_numbers,
)
from tests.support.conformance.scenario import (
    GetView,
    InjectActions,
    ScenarioResult,
    WaitFor,
    run_scenario,
)
from tests.support.live.leaked_processes import wait_for_leaked_processes
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT, SCRIPT_PYTHONPATH
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.platforms import capability_probe
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.interfaces.driver import (
    DriverConfig,
    DriverResult,
    DriverStatus,
    InterpreterPort,
)
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.actions import (
    CLIENTS,
    DropLinks,
    HealLinks,
    KillNode,
    PauseNode,
    ShapeLinks,
    StartNode,
)

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces", "partitions (nftables)"),
]
BOTH_DIRECTIONS = (("n1", "n2"), ("n2", "n1"))
CLEANUP_TIMEOUT_S = 5.0
needs_tcp_rto_max = pytest.mark.skipif(
    not Path("/proc/sys/net/ipv4/tcp_rto_max_ms").exists(),
    reason="before Linux 6.15, TCP can take as long to recover as the partition lasted",
)


class ProxyNamespaceDriver(LiveDriver):
    """A live driver with nodes in namespaces and link faults injected by the proxy."""

    network_backend = "proxy"

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        options = {"network_backend": self.network_backend, **config.options}
        config = replace(config, hosts="namespaces", options=options)
        return super().drive(config, interpreter, on_status)


class NftNamespaceDriver(ProxyNamespaceDriver):
    """A live driver with nodes in namespaces and link faults injected by nftables."""

    network_backend = "nft"


def run_in_namespaces(
    scenario: Callable[[], ScenarioCoroutine], directory: Path, driver: LiveDriver | None = None
) -> ScenarioResult:
    return run_scenario(driver or NftNamespaceDriver(), scenario, directory=directory)


def empty_scenario() -> Any:
    yield WaitFor(0)


# Driver conformance


@pytest.mark.parametrize("group", CONFORMANCE_CHECKS)
def test_driver_conformance_in_namespaces(group: str, tmp_path: Path) -> None:
    run_conformance_checks(ProxyNamespaceDriver, tmp_path, *CONFORMANCE_CHECKS[group])


@pytest.mark.slow
def test_node_conformance_with_nft_backend(tmp_path: Path) -> None:
    run_conformance_checks(NftNamespaceDriver, tmp_path, *CONFORMANCE_CHECKS["nodes"])


# Link faults with nftables


def test_one_way_partition_drops_packets_and_reports_evidence(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(DropLinks("a", N1_TO_N2))
        assert (yield from send_numbers("n2", "n1", range(3))) == [0, 1, 2]
        assert (yield from send_numbers("n1", "n2", range(3))) == []
        assert (yield from expect_ok("relay", "n3", node="n1")) > 0
        evidence = yield from inject(HealLinks("a"))
        assert evidence["dropped"] > 0, evidence

    run_in_namespaces(scenario, tmp_path)


@needs_tcp_rto_max
def test_healed_link_delivers_backlog_within_two_seconds(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(DropLinks("a", BOTH_DIRECTIONS))
        assert (yield from send_numbers("n1", "n2", range(3))) == []
        yield WaitFor(3 * SECOND)
        yield from inject(HealLinks("a"))
        yield WaitFor(2 * SECOND)
        assert (yield from expect_ok("heard", node="n2")) == [0, 1, 2]

    run_in_namespaces(scenario, tmp_path)


def test_overlapping_link_faults_are_counted_and_healed_separately(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(
            DropLinks("a", N1_TO_N2),
            DropLinks("b", BOTH_DIRECTIONS),
            ShapeLinks("c", N1_TO_N2, loss=0.999),
        )
        assert (yield from send_numbers("n1", "n2", range(2))) == []
        first = yield from inject(HealLinks("a"))
        assert (yield from send_numbers("n1", "n2", range(2, 4))) == []
        second = yield from inject(HealLinks("b"))
        assert second["dropped"] > first["dropped"] > 0, (first, second)
        third = yield from inject(HealLinks("c"))
        assert third["lost"] > 0, third
        assert (yield from expect_ok("relay", "n3", node="n1")) > 0

    run_in_namespaces(scenario, tmp_path)


def test_clients_are_partitioned_in_either_direction(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(DropLinks("in", ((CLIENTS, "n1"),)))
        yield from expect_info("put", 1, node="n1")
        yield from expect_ok("echo", node="n2")
        assert (yield from expect_ok("relay", "n1", node="n2")) > 0
        evidence = yield from inject(HealLinks("in"))
        assert evidence["dropped"] > 0, evidence
        yield WaitFor(2 * SECOND)
        yield from inject(DropLinks("out", (("n1", CLIENTS),)))
        yield from expect_info("put", 2, node="n1")
        evidence = yield from inject(HealLinks("out"))
        assert evidence["dropped"] > 0, evidence
        yield WaitFor(2 * SECOND)
        assert (yield from expect_ok("list", node="n1")) == [1, 2]

    run_in_namespaces(scenario, tmp_path)


@needs_tcp_rto_max
def test_packet_loss_is_counted_and_recovered_by_tcp(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(ShapeLinks("a", N1_TO_N2, loss=0.5))
        # Each number is a separate packet until one is lost. All 40 pass with probability 2^-40.
        for number in range(40):
            yield from expect_ok("tell", ("n2", [number]), node="n1")
            yield WaitFor(5 * MS)
        evidence = yield from inject(HealLinks("a"))
        assert evidence["lost"] > 0, evidence
        yield WaitFor(2 * SECOND)
        assert (yield from expect_ok("heard", node="n2")) == list(range(40))

    run_in_namespaces(scenario, tmp_path)


def test_packet_filter_rejects_delay_and_reorder_without_netem_and_nfqueue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide_programs({"tc", "iptables"}, tmp_path, monkeypatch)

    def scenario() -> ScenarioCoroutine:
        (outcome,) = yield InjectActions((ShapeLinks("a", N1_TO_N2, delay=MS, reorder=0.1),))
        assert not outcome.applied
        first, second, third = outcome.reason.split("; ")
        assert first == "netem or NFQUEUE is required for delay, reorder"
        assert second.startswith("namespace n1 has no netem (sh: ")
        assert second.endswith(
            "tc: not found): it requires a kernel with sch_netem, ifb, cls_flower and act_mirred, "
            "and iproute2"
        )
        assert third == (
            "namespace n1: program 'iptables' was not found: NFQUEUE requires a kernel with "
            "xt_NFQUEUE, and iptables (apt-get install iptables)"
        )

    run_in_namespaces(scenario, tmp_path / "run")


def test_node_started_during_partition_is_reachable_after_heal(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(DropLinks("a", BOTH_DIRECTIONS), KillNode("n1"), StartNode("n1"))
        yield from expect_info("relay", "n2", node="n1")
        yield from inject(HealLinks("a"))
        yield WaitFor(2 * SECOND)
        assert (yield from expect_ok("relay", "n2", node="n1")) > 0

    run_in_namespaces(scenario, tmp_path)


# Backend selection and missing dependencies


def hide_programs(programs: set[str], directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Restrict the search path to the required tools, except `programs`."""
    for name in {"ip", "iptables", "nft", "sh", "tc", "unshare"} - programs:
        (directory / name).symlink_to(str(which(name)))
    monkeypatch.setenv("PATH", str(directory))
    monkeypatch.setattr(capability_probe, "SBIN_DIRECTORIES", ())


def test_missing_nft_falls_back_to_proxy_unless_plan_requires_nft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide_programs({"nft"}, tmp_path, monkeypatch)
    run_end = run_scenario(
        LiveDriver(), empty_scenario, directory=tmp_path / "a", hosts="namespaces"
    ).driver_result
    assert run_end.metrics["network_backend"] == "proxy"
    with pytest.raises(InfrastructureError) as error:
        run_in_namespaces(empty_scenario, tmp_path / "b")
    assert str(error.value) == (
        "hosts: namespaces: cannot inject network faults: namespace n1: program "
        "'nft' was not found: apt-get install nftables"
    )


@pytest.mark.parametrize(
    ("hidden", "effect", "problem"),
    [
        ({"tc", "iptables"}, {"delay": "50ms"}, "netem or NFQUEUE is required for delay"),
        ({"tc"}, {"duplicate": 0.5}, "netem is required to duplicate packets"),
    ],
)
def test_unsupported_effect_falls_back_to_proxy_except_for_databases(
    hidden: set[str],
    effect: dict[str, Any],
    problem: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    hide_programs(hidden, tmp_path, monkeypatch)
    slow = ComponentSpec("packet", {**effect, "at": "0s", "duration": "100ms"})
    plan = Plan(
        name="slow",
        system=ComponentSpec("toy"),
        workload=ComponentSpec("register"),
        driver=DriverMode.LIVE,
        hosts="namespaces",
        nemesis=(slow,),
        time_limit=SECOND // 2,
        recovery_time=0,
    )
    result = run_until_conclusive(plan, tmp_path / "a")
    assert result.metrics["network_backend"] == "proxy"
    monkeypatch.syspath_prepend(str(ROOT / "docs" / "examples"))
    external_plan = replace(plan, system=ComponentSpec("tiny:Tiny"))
    with pytest.raises(
        InfrastructureError,
        match=rf"{problem}; namespace n1 has no netem \(.*tc: not",
    ):
        run_plan(
            external_plan, RunOptions(results_dir=tmp_path / "b", retention=Retention.HISTORIES)
        )


def test_missing_ip_error_has_install_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hide_programs({"ip"}, tmp_path, monkeypatch)
    with pytest.raises(InfrastructureError) as error:
        run_in_namespaces(empty_scenario, tmp_path / "run")
    assert str(error.value) == (
        "hosts: namespaces: program 'ip' was not found: apt-get install iproute2"
    )


UNPRIVILEGED_RUN_SCRIPT = """
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.driver import LiveDriver
from tests.support.conformance.scenario import WaitFor, run_scenario

def nothing():
    yield WaitFor(0)

try:
    result = run_scenario(LiveDriver(), nothing, hosts="namespaces")
    print(result.driver_result.metrics["hosts"])
except InfrastructureError as error:
    print(error)
"""


def test_unprivileged_user_gets_root_required_error() -> None:
    process = subprocess.run(
        # The user is not root in the new namespace.
        ["unshare", "--user", sys.executable, "-c", UNPRIVILEGED_RUN_SCRIPT],
        capture_output=True,
        text=True,
        check=True,
        env={**os.environ, "PYTHONPATH": SCRIPT_PYTHONPATH},
    )
    assert process.stdout == (
        "hosts: namespaces: only root can create network namespaces here (run `weaklink doctor` "
        "for details)\n"
    )


# Cleanup


def list_network_devices() -> set[str]:
    """Return the network devices and named namespaces that the calling thread sees."""
    listing = subprocess.run(
        "ip -o link; ip netns", shell=True, capture_output=True, text=True, check=True
    )
    return {
        line.split(":")[1].strip() if ":" in line else line for line in listing.stdout.splitlines()
    }


def test_run_does_not_change_host_network(run_token: str, tmp_path: Path) -> None:
    before = list_network_devices()

    def scenario() -> ScenarioCoroutine:
        yield from inject(PauseNode("n2"), DropLinks("a", N1_TO_N2))
        with ThreadPoolExecutor(1) as pool:
            # A new thread inherits the run's network namespace.
            assert "bridge" in pool.submit(list_network_devices).result()
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        run_in_namespaces(scenario, tmp_path)
    assert list_network_devices() == before
    assert wait_for_leaked_processes(run_token, 0) in ([], [os.getpid()])


@pytest.mark.parametrize("signum", [signal.SIGKILL, signal.SIGTERM])
def test_signal_to_controller_leaves_nothing(signum: int, run_token: str, tmp_path: Path) -> None:
    before = list_network_devices()
    script = str(Path(__file__).with_name("controller.py"))
    with subprocess.Popen(
        [sys.executable, script, str(tmp_path), "0", "--hosts", "namespaces"],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": SCRIPT_PYTHONPATH},
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"paused")
        process.send_signal(signum)
        process.wait(CLEANUP_TIMEOUT_S)
    assert wait_for_leaked_processes(run_token, CLEANUP_TIMEOUT_S) == []
    assert list_network_devices() == before


def test_two_runs_execute_concurrently(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(DropLinks("a", BOTH_DIRECTIONS))
        yield from expect_info("relay", "n2", node="n1")
        yield from inject(HealLinks("a"))
        assert (yield GetView()).up == {"n1", "n2", "n3"}

    with ThreadPoolExecutor(2) as pool:
        runs = [pool.submit(run_in_namespaces, scenario, tmp_path / name) for name in ("a", "b")]
        assert all(run.result().driver_result.node_failures == () for run in runs)
