"""Nodes in network namespaces keep the promises of a live run, and leave nothing behind."""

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

from tests.support.live.leaked_processes import left_after
from tests.support.live.slow_machine import observed
from tests.support.paths import ROOT
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver import Ending, Setup, Status, Steps
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Kill, Mend, Pause, Shape, Start
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.hosts import probe
from weaklink.harness.drivers.live.hosts.probe import which
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.testing.driver_conformance import (
    PAIR,
    PROMISES,
    Telling,
    act,
    ask,
    keep,
    lost,
    tell_numbers,
)
from weaklink.harness.testing.scenario import Act, Look, Rest, Told, tell

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces", "partitions by nft"),
]
BOTH = (("n1", "n2"), ("n2", "n1"))
LIMIT = 5.0  # seconds until all must be gone
prompt = pytest.mark.skipif(
    not Path("/proc/sys/net/ipv4/tcp_rto_max_ms").exists(),
    reason="before Linux 6.15 TCP takes as long again as a link was cut to find it mended",
)


class Apart(LiveDriver):
    """The live driver, with nodes in namespaces; links by the proxy."""

    fabric = "proxy"

    def drive(self, setup: Setup, steps: Steps, on_status: Callable[[Status], None]) -> Ending:
        options = {"network_backend": self.fabric, **setup.options}
        setup = replace(setup, hosts="namespaces", options=options)
        return super().drive(setup, steps, on_status)


class Filtered(Apart):
    """Links by the packet filter."""

    fabric = "nft"


def told(story: Callable[[], Telling], folder: Path, driver: LiveDriver | None = None) -> Told:
    return tell(driver or Filtered(), story, folder=folder)


def nothing() -> Any:
    yield Rest(0)


# --- the driver's promises


@pytest.mark.parametrize("group", PROMISES)
def test_driver_keeps_its_promises_in_namespaces(group: str, tmp_path: Path) -> None:
    keep(Apart, tmp_path, *PROMISES[group])


@pytest.mark.ci
def test_driver_keeps_its_promises_of_nodes_with_direct_links(tmp_path: Path) -> None:
    keep(Filtered, tmp_path, *PROMISES["nodes"])


# --- what the packet filter does to links


def test_cut_link_passes_nothing_one_way_and_is_proved(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Cut("a", PAIR))
        assert (yield from tell_numbers("n2", "n1", range(3))) == [0, 1, 2]
        assert (yield from tell_numbers("n1", "n2", range(3))) == []
        assert (yield from ask("relay", "n3", node="n1")) > 0
        proof = yield from act(Mend("a"))
        assert proof["dropped"] > 0, proof

    told(story, tmp_path)


@prompt
def test_mended_link_delivers_what_was_sent_meanwhile_within_two_seconds(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Cut("a", BOTH))
        assert (yield from tell_numbers("n1", "n2", range(3))) == []
        yield Rest(3 * SECOND)
        yield from act(Mend("a"))
        yield Rest(2 * SECOND)
        assert (yield from ask("heard", node="n2")) == [0, 1, 2]

    told(story, tmp_path)


def test_faults_that_overlap_on_a_link_have_each_its_own_proof_and_end(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Cut("a", PAIR), Cut("b", BOTH), Shape("c", PAIR, loss=0.999))
        assert (yield from tell_numbers("n1", "n2", range(2))) == []
        first = yield from act(Mend("a"))
        assert (yield from tell_numbers("n1", "n2", range(2, 4))) == []
        second = yield from act(Mend("b"))
        assert second["dropped"] > first["dropped"] > 0, (first, second)
        third = yield from act(Mend("c"))
        assert third["lost"] > 0, third
        assert (yield from ask("relay", "n3", node="n1")) > 0

    told(story, tmp_path)


def test_clients_are_cut_off_in_either_direction(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Cut("in", ((CLIENTS, "n1"),)))
        yield from lost("put", 1, node="n1")
        yield from ask("echo", node="n2")
        assert (yield from ask("relay", "n1", node="n2")) > 0
        proof = yield from act(Mend("in"))
        assert proof["dropped"] > 0, proof
        yield Rest(2 * SECOND)
        yield from act(Cut("out", (("n1", CLIENTS),)))
        yield from lost("put", 2, node="n1")
        proof = yield from act(Mend("out"))
        assert proof["dropped"] > 0, proof
        yield Rest(2 * SECOND)
        assert (yield from ask("list", node="n1")) == [1, 2]

    told(story, tmp_path)


@prompt
def test_loss_is_counted_and_made_good_by_tcp(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Shape("a", PAIR, loss=0.5))
        for number in range(
            40
        ):  # a packet each while none was lost: 40 that all pass are one in 2^40
            yield from ask("tell", ("n2", [number]), node="n1")
            yield Rest(5 * MS)
        proof = yield from act(Mend("a"))
        assert proof["lost"] > 0, proof
        yield Rest(2 * SECOND)
        assert (yield from ask("heard", node="n2")) == list(range(40))

    told(story, tmp_path)


def test_packet_filter_refuses_what_it_cannot_do_without_netem(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide("tc", tmp_path, monkeypatch)

    def story() -> Telling:
        (outcome,) = yield Act((Shape("a", PAIR, delay=MS, reorder=0.1),))
        assert not outcome.done
        first, second = outcome.why.split("; ")
        assert first == "the packet filter can cut and lose, but knows no delay, reorder"
        assert second.startswith("namespace n1 has no netem (sh: ")
        assert second.endswith(
            "tc: not found): it takes a kernel with sch_netem, ifb, cls_flower and act_mirred, "
            "and iproute2"
        )

    told(story, tmp_path / "run")


def test_node_that_starts_behind_a_cut_is_there_when_it_is_mended(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Cut("a", BOTH), Kill("n1"), Start("n1"))
        yield from lost("relay", "n2", node="n1")
        yield from act(Mend("a"))
        yield Rest(2 * SECOND)
        assert (yield from ask("relay", "n2", node="n1")) > 0

    told(story, tmp_path)


# --- what is chosen, and what is said where it cannot be had


def hide(program: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave everything that Weaklink calls where it is looked for, but for this."""
    for name in {"ip", "nft", "sh", "tc", "unshare"} - {program}:
        (folder / name).symlink_to(str(which(name)))
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.setattr(probe, "BESIDE_PATH", ())


def test_without_nft_links_go_through_the_proxy_unless_the_plan_says_nft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide("nft", tmp_path, monkeypatch)
    ending = tell(LiveDriver(), nothing, folder=tmp_path / "a", hosts="namespaces").ending
    assert ending.figures["fabric"] == "proxy"
    with pytest.raises(InfrastructureError) as error:
        told(nothing, tmp_path / "b")
    assert str(error.value) == (
        "hosts: namespaces: links cannot be disturbed here: namespace n1: there is no program "
        "'nft' here: apt-get install nftables"
    )


def test_without_netem_delays_go_through_the_proxy_and_those_of_a_database_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide("tc", tmp_path, monkeypatch)
    slow = Named("packet", {"delay": "50ms", "at": "0s", "duration": "100ms"})
    plan = Plan(
        name="slow",
        system=Named("toy"),
        workload=Named("register"),
        driver=DriverMode.LIVE,
        hosts="namespaces",
        nemesis=(slow,),
        time_limit=SECOND // 2,
        recovery_time=0,
    )
    came = observed(plan, tmp_path / "a")
    assert came.figures["fabric"] == "proxy"
    monkeypatch.syspath_prepend(str(ROOT / "docs" / "examples"))
    foreign = replace(plan, system=Named("tiny:Tiny"))
    with pytest.raises(
        InfrastructureError, match=r"knows no delay; namespace n1 has no netem \(.*tc: not"
    ):
        run_plan(foreign, RunOptions(results=tmp_path / "b", retention=Retention.HISTORIES))


def test_without_ip_it_is_said_what_brings_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide("ip", tmp_path, monkeypatch)
    with pytest.raises(InfrastructureError) as error:
        told(nothing, tmp_path / "run")
    assert str(error.value) == (
        "hosts: namespaces: there is no program 'ip': apt-get install iproute2"
    )


SCRIPT = """
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.hosts import probe
from weaklink.harness.drivers.live.hosts.probe import which
from weaklink.harness.testing.scenario import Rest, tell

def nothing():
    yield Rest(0)

try:
    print(tell(LiveDriver(), nothing, hosts="namespaces").ending.figures["hosts"])
except InfrastructureError as error:
    print(error)
"""


def test_without_rights_it_is_said_who_has_them() -> None:
    done = subprocess.run(
        ["unshare", "--user", sys.executable, "-c", SCRIPT],  # in which nobody is root
        capture_output=True,
        text=True,
        check=True,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    )
    assert done.stdout == (
        "hosts: namespaces: the kernel lets only root make networks here (`weaklink doctor` says "
        "more)\n"
    )


# --- what is left


def links() -> set[str]:
    """This machine's own network: its devices and named namespaces."""
    shown = subprocess.run(
        "ip -o link; ip netns", shell=True, capture_output=True, text=True, check=True
    )
    return {
        line.split(":")[1].strip() if ":" in line else line for line in shown.stdout.splitlines()
    }


def test_run_leaves_this_machine_s_network_alone_while_it_lasts_and_after(
    token: str, tmp_path: Path
) -> None:
    before = links()

    def story() -> Telling:
        yield from act(Pause("n2"), Cut("a", PAIR))
        with ThreadPoolExecutor(1) as pool:
            assert "bridge" in pool.submit(links).result()  # it starts where the run is
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        told(story, tmp_path)
    assert links() == before
    assert left_after(token, 0) in ([], [os.getpid()])


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_signal_to_controller_leaves_nothing(number: int, token: str, tmp_path: Path) -> None:
    before = links()
    script = str(Path(__file__).with_name("controller.py"))
    with subprocess.Popen(
        [sys.executable, script, str(tmp_path), "0", "--hosts", "namespaces"],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(b"paused")
        process.send_signal(number)
        process.wait(LIMIT)
    assert left_after(token, LIMIT) == []
    assert links() == before


def test_two_runs_live_side_by_side(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Cut("a", BOTH))
        yield from lost("relay", "n2", node="n1")
        yield from act(Mend("a"))
        assert (yield Look()).up == {"n1", "n2", "n3"}

    with ThreadPoolExecutor(2) as pool:
        runs = [pool.submit(told, story, tmp_path / name) for name in ("a", "b")]
        assert all(run.result().ending.node_failures == () for run in runs)
