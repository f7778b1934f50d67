"""What netem does to links. Where the kernel has none, test_user_mode.py boots one that has."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.live.driver_on_hosts import Over
from tests.support.live.slow_machine import observed
from tests.support.live.ssh_servers import Sshds, run, sshds
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Mend, Shape
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.testing.driver_conformance import PAIR, Telling, act, ask
from weaklink.harness.testing.scenario import Do, Rest, tell

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces", "delays by netem"),
]
BOTH = (("n1", "n2"), ("n2", "n1"))
PATIENT = {"timeout": "5s"}


def told(story: Callable[[], Telling], folder: Path) -> None:
    over = Over("namespaces", {"network_backend": "nft"})
    assert tell(over, story, folder=folder, system_options=PATIENT).ending.node_failures == ()


def test_delays_of_a_link_add_up_and_end_one_by_one(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from ask("relay", "n2", node="n1")
        yield from act(Shape("a", PAIR, delay=400 * MS), Shape("b", BOTH, delay=300 * MS))
        slow = yield from ask("relay", "n2", node="n1")
        assert 1000 * MS <= slow < 2 * SECOND, slow
        assert (yield from ask("relay", "n3", node="n1")) < 300 * MS
        proof = yield from act(Mend("a"))
        assert set(proof) == {"delayed"}, proof
        less = yield from ask("relay", "n2", node="n1")
        assert 600 * MS <= less < 1000 * MS, less
        proof = yield from act(Mend("b"))
        assert set(proof) == {"delayed"}, proof
        assert (yield from ask("relay", "n2", node="n1")) < 300 * MS

    told(story, tmp_path)


def asked(node: str, after: str = "n3") -> Telling:
    """The ns that a client waits for a node, which it asks after another."""
    before = yield Do("echo", 1, after)
    then = yield Do("echo", 2, node)
    assert before.type == then.type == "ok"
    return then.time - before.time


def test_links_of_clients_are_delayed_in_either_direction(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from asked("n1")
        for link in ((CLIENTS, "n1"), ("n1", CLIENTS)):
            yield from act(Shape("a", (link,), delay=400 * MS))
            assert 400 * MS <= (yield from asked("n1")) < 800 * MS
            assert (yield from asked("n2")) < 400 * MS
            proof = yield from act(Mend("a"))
            assert proof["delayed"] > 0, proof
        assert (yield from asked("n1")) < 400 * MS

    told(story, tmp_path)


def test_what_is_done_to_packets_is_counted_and_made_good_by_tcp(tmp_path: Path) -> None:
    def story() -> Telling:
        slow = Shape("slow", PAIR, delay=5 * MS, jitter=5 * MS)
        yield from act(
            slow, Shape("double", PAIR, duplicate=0.5), Shape("mixed", PAIR, reorder=0.5)
        )
        yield from tell_slowly(range(40))
        assert set((yield from act(Mend("double")))) == {"duplicated"}
        assert set((yield from act(Mend("mixed")))) == {"reordered"}
        assert set((yield from act(Mend("slow")))) == {"delayed"}
        yield from act(Shape("lossy", PAIR, delay=MS, loss=0.3))
        yield from tell_slowly(range(40, 80))
        heard: list[int] = []
        for _ in range(60):  # TCP waits twice as long after each loss
            heard = yield from ask("heard", node="n2")
            if len(heard) == 80:
                break
            yield Rest(SECOND)
        assert heard == list(range(80))
        assert set((yield from act(Mend("lossy")))) == {"delayed", "lost"}

    told(story, tmp_path)


def tell_slowly(numbers: range) -> Telling:
    """A packet each, at least until one is lost: by a chance of 0.3 none of 40 is hit in one run of
    a million."""
    for number in numbers:
        yield from ask("tell", ("n2", [number]), node="n1")
        yield Rest(5 * MS)


@pytest.mark.needs("partitions by nft")
def test_link_can_be_cut_and_delayed_at_once(tmp_path: Path) -> None:
    def story() -> Telling:
        yield from act(Shape("slow", PAIR, delay=300 * MS), Cut("cut", PAIR))
        yield from ask("tell", ("n2", [1]), node="n1")
        yield Rest(SECOND)
        assert (yield from ask("heard", node="n2")) == []
        proof = yield from act(Mend("cut"))
        assert proof["dropped"] > 0, proof
        yield Rest(3 * SECOND)
        assert (yield from ask("heard", node="n2")) == [1]
        assert (yield from ask("relay", "n2", node="n1")) > 300 * MS
        proof = yield from act(Mend("slow"))
        assert proof["delayed"] > 0, proof

    told(story, tmp_path)


@pytest.mark.needs("system: redis")
def test_links_of_a_real_database_are_delayed(tmp_path: Path, token: str) -> None:
    plan = Plan(
        name="redis",
        system=Named("redis"),
        workload=Named("register", {"keys": 2}),
        driver=DriverMode.LIVE,
        hosts="namespaces",
        nemesis=(
            Named("packet", {"targets": ["n1"], "delay": "50ms", "at": "1s", "duration": "3s"}),
        ),
        time_limit=12 * SECOND,  # another kernel takes seconds to lay what delays them
        rate=40.0,
        concurrency=4,
        recovery_time=2 * SECOND,
    )
    came = observed(plan, tmp_path)
    assert came.results["linearizable"].verdict == "valid", came.results["linearizable"]
    assert came.results["faults-applied"].data["packet"]["delayed"] > 0


@pytest.fixture
def servers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sshds]:
    with sshds(tmp_path) as made:
        monkeypatch.setenv("HOME", str(made.home))
        monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
        yield made


@pytest.mark.needs("hosts: [ssh://...]", "being such a host")
def test_remote_hosts_delay_links_and_keep_nothing_of_it(servers: Sshds, tmp_path: Path) -> None:
    before = [kept(space) for space in servers.spaces]

    def story() -> Telling:
        yield from act(Shape("a", (("n1", "n2"), (CLIENTS, "n3")), delay=400 * MS))
        assert (yield from ask("relay", "n2", node="n1")) >= 400 * MS
        assert (yield from asked("n3", after="n1")) >= 400 * MS
        proof = yield from act(Mend("a"))
        assert proof["delayed"] > 0, proof
        assert kept(servers.spaces[1]) != before[1]

    over = Over(tuple(servers.hosts), {"network_backend": "nft"})
    tell(over, story, folder=tmp_path / "run", system_options=PATIENT)
    assert [kept(space) for space in servers.spaces] == before


def kept(space: str) -> list[str]:
    """The devices of a host, and what its packets wait in."""
    devices = json.loads(run("ip", "-n", space, "-json", "link"))
    queues = json.loads(run("tc", "-n", space, "-json", "qdisc"))
    return [one["ifname"] for one in devices] + [one["kind"] for one in queues]
