"""Tests of link faults with netem and with NFQUEUE.

If the kernel lacks netem, test_user_mode_linux.py runs the netem cases in one that has it.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.common_plugin import probe_capabilities
from tests.support.conformance.driver_conformance import (
    N1_TO_N2,
    ScenarioCoroutine,
    expect_ok,
    inject,
)
from tests.support.conformance.scenario import InjectActions, RunOp, WaitFor, run_scenario
from tests.support.live.driver_on_hosts import LiveDriverOnHosts
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.live.ssh_servers import SshTestServers, run_checked, start_ssh_servers
from tests.support.paths import SCRIPT_PYTHONPATH
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live.links import nftables_fabric
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis.actions import CLIENTS, DropLinks, HealLinks, ShapeLinks

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces"),
]
BOTH_DIRECTIONS = (("n1", "n2"), ("n2", "n1"))
LONG_TIMEOUT_OPTIONS = {"timeout": "5s"}
NETEM = pytest.param("netem", marks=pytest.mark.needs("packet delay (netem)"))
NFQUEUE = pytest.param("nfqueue", marks=pytest.mark.needs("packet delay (NFQUEUE)"))


@pytest.fixture(autouse=True, params=[NETEM, NFQUEUE])
def shaper(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Run each test with both mechanisms, hiding netem for the second."""

    async def report_no_netem(hosts: object) -> str:
        return "this kernel has no netem"

    if request.param == "nfqueue":
        monkeypatch.setattr(nftables_fabric, "netem_unavailable_reason", report_no_netem)
    return str(request.param)


def run_with_nft(scenario: Callable[[], ScenarioCoroutine], run_dir: Path) -> None:
    driver = LiveDriverOnHosts("namespaces", {"network_backend": "nft"})
    assert (
        run_scenario(
            driver, scenario, directory=run_dir, system_options=LONG_TIMEOUT_OPTIONS
        ).driver_result.node_failures
        == ()
    )


def measure_fastest(measure: Callable[..., ScenarioCoroutine], node: str) -> ScenarioCoroutine:
    """Return the least of several latencies, because a busy machine only ever adds to one."""
    latencies = []
    for _ in range(5):
        latency = yield from measure(node)
        latencies.append(latency)
    return min(latencies)


def measure_round_trip(peer: str) -> ScenarioCoroutine:
    """Return the nanoseconds that a message from n1 to `peer` and its reply take."""
    return (yield from expect_ok("relay", peer, node="n1"))


def test_link_delays_add_up_and_heal_separately(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from expect_ok("relay", "n2", node="n1")
        yield from inject(
            ShapeLinks("a", N1_TO_N2, delay=400 * MS),
            ShapeLinks("b", BOTH_DIRECTIONS, delay=300 * MS),
        )
        rtt = yield from measure_fastest(measure_round_trip, "n2")
        assert 1000 * MS <= rtt < 2 * SECOND, rtt
        assert (yield from measure_fastest(measure_round_trip, "n3")) < 300 * MS
        evidence = yield from inject(HealLinks("a"))
        assert set(evidence) == {"delayed"}, evidence
        reduced_rtt = yield from measure_fastest(measure_round_trip, "n2")
        assert 600 * MS <= reduced_rtt < 1000 * MS, reduced_rtt
        evidence = yield from inject(HealLinks("b"))
        assert set(evidence) == {"delayed"}, evidence
        assert (yield from measure_fastest(measure_round_trip, "n2")) < 300 * MS

    run_with_nft(scenario, tmp_path)


def measure_client_latency(node: str, after: str = "n3") -> ScenarioCoroutine:
    """Return the latency of a request to `node` in nanoseconds, timed from a request to `after`."""
    first = yield RunOp("echo", 1, after)
    second = yield RunOp("echo", 2, node)
    assert first.type == second.type == "ok"
    return second.time - first.time


def test_links_of_clients_are_delayed_in_either_direction(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from measure_client_latency("n1")
        for link in ((CLIENTS, "n1"), ("n1", CLIENTS)):
            yield from inject(ShapeLinks("a", (link,), delay=400 * MS))
            latency = yield from measure_fastest(measure_client_latency, "n1")
            assert 400 * MS <= latency < 800 * MS
            assert (yield from measure_fastest(measure_client_latency, "n2")) < 400 * MS
            evidence = yield from inject(HealLinks("a"))
            assert evidence["delayed"] > 0, evidence
        assert (yield from measure_fastest(measure_client_latency, "n1")) < 400 * MS

    run_with_nft(scenario, tmp_path)


def test_packet_faults_are_counted_and_recovered_by_tcp(shaper: str, tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        slow = ShapeLinks("slow", N1_TO_N2, delay=5 * MS, jitter=5 * MS)
        yield from inject(slow, ShapeLinks("mixed", N1_TO_N2, reorder=0.5))
        (double,) = yield InjectActions((ShapeLinks("double", N1_TO_N2, duplicate=0.5),))
        yield from send_one_per_packet(range(40))
        if shaper == "netem":
            assert set((yield from inject(HealLinks("double")))) == {"duplicated"}
        else:
            assert not double.applied
            assert double.reason.startswith("netem is required to duplicate packets; ")
        assert set((yield from inject(HealLinks("mixed")))) == {"reordered"}
        assert set((yield from inject(HealLinks("slow")))) == {"delayed"}
        yield from inject(ShapeLinks("lossy", N1_TO_N2, delay=MS, loss=0.3))
        yield from send_one_per_packet(range(40, 80))
        received: list[int] = []
        for _ in range(60):  # TCP backs off exponentially.
            received = yield from expect_ok("heard", node="n2")
            if len(received) == 80:
                break
            yield WaitFor(SECOND)
        assert received == list(range(80))
        assert set((yield from inject(HealLinks("lossy")))) == {"delayed", "lost"}

    run_with_nft(scenario, tmp_path)


def send_one_per_packet(numbers: range) -> ScenarioCoroutine:
    """Send each number in a separate packet, at least until one is lost.

    A fault with probability 0.3 misses all of 40 packets in about one run in a million.
    """
    for number in numbers:
        yield from expect_ok("tell", ("n2", [number]), node="n1")
        yield WaitFor(5 * MS)


@pytest.mark.needs("partitions (nftables)")
def test_link_can_be_partitioned_and_delayed_at_once(tmp_path: Path) -> None:
    def scenario() -> ScenarioCoroutine:
        yield from inject(ShapeLinks("slow", N1_TO_N2, delay=300 * MS), DropLinks("cut", N1_TO_N2))
        yield from expect_ok("tell", ("n2", [1]), node="n1")
        yield WaitFor(SECOND)
        assert (yield from expect_ok("heard", node="n2")) == []
        evidence = yield from inject(HealLinks("cut"))
        assert evidence["dropped"] > 0, evidence
        heard: list[int] = []
        for _ in range(60):  # TCP backs off exponentially.
            heard = yield from expect_ok("heard", node="n2")
            if heard:
                break
            yield WaitFor(SECOND)
        assert heard == [1]
        assert (yield from expect_ok("relay", "n2", node="n1")) > 300 * MS
        evidence = yield from inject(HealLinks("slow"))
        assert evidence["delayed"] > 0, evidence

    run_with_nft(scenario, tmp_path)


@pytest.mark.needs("system: redis")
def test_links_of_a_real_database_are_delayed(tmp_path: Path, run_token: str) -> None:
    plan = Plan(
        name="redis",
        system=ComponentSpec("redis"),
        workload=ComponentSpec("register", {"keys": 2}),
        driver=DriverMode.LIVE,
        hosts="namespaces",
        nemesis=(
            ComponentSpec(
                "packet", {"targets": ["n1"], "delay": "50ms", "at": "1s", "duration": "3s"}
            ),
        ),
        time_limit=12 * SECOND,  # Setting up netem takes seconds in User-Mode Linux.
        rate=40.0,
        concurrency=4,
        recovery_time=2 * SECOND,
    )
    result = run_until_conclusive(plan, tmp_path)
    assert result.results["linearizable"].verdict == "valid", result.results["linearizable"]
    assert result.results["faults-applied"].data["packet"]["delayed"] > 0


@pytest.fixture
def servers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SshTestServers]:
    with start_ssh_servers(tmp_path) as started:
        monkeypatch.setenv("HOME", str(started.home))
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        yield started


@pytest.mark.needs("hosts: [ssh://...]", "SSH server")
def test_remote_hosts_delay_links_and_clean_up(servers: SshTestServers, tmp_path: Path) -> None:
    before = [list_shaping_state(namespace) for namespace in servers.namespaces]

    def scenario() -> ScenarioCoroutine:
        yield from inject(ShapeLinks("a", (("n1", "n2"), (CLIENTS, "n3")), delay=400 * MS))
        assert (yield from expect_ok("relay", "n2", node="n1")) >= 400 * MS
        assert (yield from measure_client_latency("n3", after="n1")) >= 400 * MS
        evidence = yield from inject(HealLinks("a"))
        assert evidence["delayed"] > 0, evidence
        yield from inject(ShapeLinks("never healed", N1_TO_N2, delay=MS))
        assert list_shaping_state(servers.namespaces[1]) != before[1]

    driver = LiveDriverOnHosts(tuple(servers.hosts), {"network_backend": "nft"})
    run_scenario(driver, scenario, directory=tmp_path / "run", system_options=LONG_TIMEOUT_OPTIONS)
    assert [list_shaping_state(namespace) for namespace in servers.namespaces] == before


@pytest.mark.needs("hosts: [ssh://...]", "SSH server")
def test_killed_controller_leaves_no_delay_on_remote_hosts(
    shaper: str, servers: SshTestServers, run_token: str, tmp_path: Path
) -> None:
    if shaper == "nfqueue" and probe_capabilities()["packet delay (netem)"].available:
        pytest.skip("netem cannot be hidden from a controller in another process")
    namespace = servers.namespaces[1]
    before = list_shaping_state(namespace)
    script = str(Path(__file__).with_name("controller.py"))
    argv = [sys.executable, script, str(tmp_path), "0", "--hosts", ",".join(servers.hosts), "delay"]
    environment = {**os.environ, "PYTHONPATH": SCRIPT_PYTHONPATH}
    with subprocess.Popen(argv, stdout=subprocess.PIPE, env=environment) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline().startswith(b"paused")
            assert list_shaping_state(namespace) != before
        finally:
            process.kill()
    assert servers.wait_for_leftovers(run_token) == {}
    assert list_shaping_state(namespace) == before


def list_shaping_state(namespace: str) -> list[str]:
    devices = json.loads(run_checked("ip", "-n", namespace, "-json", "link"))
    queues = json.loads(run_checked("tc", "-n", namespace, "-json", "qdisc"))
    rules = run_checked("ip", "netns", "exec", namespace, "nft", "list", "ruleset").splitlines()
    return [
        *(entry["ifname"] for entry in devices),
        *(entry["kind"] for entry in queues),
        *(rule for rule in rules if "queue" in rule.lower()),
    ]
