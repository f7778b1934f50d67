"""A chain under everything at once: linearizable always, and soon well again."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.random_faults import Run, Storm, Weather, register_op
from tests.support.seeds import Seeds
from weaklink import CasRegister, check
from weaklink.bugs.craq import VARIANTS as BUGS
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Setup, SystemSpec
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    Action,
    Administer,
    Cut,
    Kill,
    Pause,
    Shape,
    View,
)
from weaklink.harness.contracts.workload import CORRECT
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op, invoke
from weaklink.harness.runner.components import build_system
from weaklink.systems.craq.cluster_config import SLOTS

ROLES = ("head", "middle", "tail", "manager")
KINDS = (
    *("kill", "start", "start", "start", "pause", "resume", "resume", "mend", "mend", "calm"),
    *("cut", "split", "split", "shape", "strike", "strike", "strike", "slow", "deaf", "unmanaged"),
)
MOVING = (*KINDS, "move", "move", "move", "move", "move")  # of two chains
KEYS = (0, 1, 2)


class ChainWeather(Weather):
    """To the general storm: kills and pauses by role, a slow node, a node that hears nobody or is
    heard by nobody, and a node cut off from the managers alone."""

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        return super().plan(op, replace(view, nodes=(*view.nodes, *view.managers)), rng)

    def _one(self, view: View, rng: Random) -> tuple[str, ...]:
        return view.with_role(rng.choice(ROLES))

    def _strike(self, view: View, rng: Random) -> list[Action]:
        act = rng.choice((Kill, Kill, Pause))
        return [act(node) for node in self._one(view, rng) if node not in view.paused]

    def _slow(self, view: View, rng: Random) -> list[Action]:
        ends = (*view.nodes, CLIENTS)
        links = [
            link for n in self._one(view, rng) for o in ends if o != n for link in ((n, o), (o, n))
        ]
        delay = rng.choice((20, 60, 150)) * MS
        shape = Shape("", tuple(links), delay=delay, jitter=10 * MS, loss=rng.choice((0, 0, 0.1)))
        return [replace(shape, tag=self._tag())] if links else []

    def _deaf(self, view: View, rng: Random) -> list[Action]:
        others = [(n, o) for n in self._one(view, rng) for o in view.nodes if o != n]
        if rng.random() < 0.5:
            others = [(o, n) for n, o in others]
        return [Cut(self._tag(), tuple(others))] if others else []

    def _move(self, view: View, rng: Random) -> list[Action]:
        first = rng.randrange(SLOTS)
        value = [first, rng.randrange(first, SLOTS), rng.randrange(2)]
        return [Administer(invoke("begin-move", value, process=NEMESIS))]

    def _unmanaged(self, view: View, rng: Random) -> list[Action]:
        node = rng.choice([n for n in view.nodes if n not in view.managers])
        deciders = [m for m in view.managers if m.startswith("m")]
        links = [link for m in deciders for link in ((m, node), (node, m))]
        return [Cut(self._tag(), tuple(links))]


def chain_storm(
    seed: int | str,
    *,
    nodes: int = 3,
    kinds: Sequence[str] = KINDS,
    every: Nanos = 150 * MS,
    lasts: Nanos = 4 * SECOND,
    clients: int = 6,
    pause: Nanos = 40 * MS,
    system: str = "craq",
    **options: Any,
) -> Run:
    """One storm, five seconds in which all is well again, and a read of every key through every
    node."""
    spec = SystemSpec(system, nodes, options)
    made = build_system(spec)
    finals = [invoke("read", key=key, node=node) for key in KEYS for node in made.nodes]
    storm = Storm(
        made, register_op(len(KEYS)), stream(seed, "storm"), clients=clients, lasts=lasts,
        every=every, pause=pause, finals=finals,
    )  # fmt: skip
    weather = ChainWeather(kinds)
    setup = Setup(spec, made, weather, seed, clients, options={"check_every": 20})
    return Run(storm, SimDriver().drive(setup, storm, lambda status: None))


VARIANTS: dict[str, dict[str, Any]] = {
    "three": {},
    "five": {"nodes": 5},
    "two": {"nodes": 2},
    "one": {"nodes": 1},
    "plain": {"apportioned": False},
    "quick": {"every": 100 * MS, "pause": 10 * MS, "lasts": 2 * SECOND},
    "alone": {"managers": 1, "ensemble": 0},
    "many-managers": {"managers": 3, "ensemble": 5},
    "joins-at-the-head": {"nodes": 4, "join": "head"},
    "joins-in-the-middle": {"nodes": 4, "join": "middle"},
    "slow-leases": {"lease": "1s", "heartbeat": "200ms", "failure_timeout": "800ms"},
}


def assert_right(run: Run, nodes: int = 3) -> None:
    """No promise broken, linearizable, all nodes back and alike, writes soon acknowledged."""
    assert run.ending.violation is None
    result = check(run.history, CasRegister())
    assert (result.verdict, result.cause) == ("valid", None)
    names = [f"n{i + 1}" for i in range(nodes)]
    assert len({run.ending.dumps[name].digest for name in names}) == 1
    servers = [dump for name, dump in run.ending.dumps.items() if name not in names]
    assert len({dump.digest for dump in servers}) == len({len(dump.log) for dump in servers})
    assert run.recovery < 4 * SECOND
    reads = [op for op in run.client_ops if op.f == "read" and op.type == OK and op.time > run.end]
    assert {(op.key, op.node) for op in reads} == {(k, n) for k in KEYS for n in names}


@pytest.mark.parametrize("name", list(VARIANTS))
def test_storm_finds_no_fault(name: str, seeds: Seeds) -> None:
    options = VARIANTS[name]
    for seed in seeds(3):
        assert_right(chain_storm(f"{name}/{seed}", **options), options.get("nodes", 3))


SHARDED: dict[str, dict[str, Any]] = {
    "two-chains": {"nodes": 6, "chains": 2},
    "spare": {"nodes": 4, "spares": 1},
    "two-chains-and-spares": {"nodes": 8, "chains": 2, "spares": 2, "every": 100 * MS},
    "three-short-chains": {"nodes": 7, "chains": 3, "spares": 1},
    "moving": {"nodes": 6, "chains": 2, "kinds": MOVING, "every": 100 * MS, "timeout": "250ms"},
    "moving-and-plain": {
        **{"nodes": 5, "chains": 2, "spares": 1, "kinds": MOVING, "every": 100 * MS},
        **{"timeout": "250ms", "apportioned": False},
    },
    "sharded-and-plain": {"nodes": 7, "chains": 2, "spares": 1, "apportioned": False},
}


def assert_whole(run: Run, chains: int = 1, spares: int = 0, **options: Any) -> None:
    """No promise broken, linearizable, every chain as long as it is to be and its nodes alike, and
    every key answers again."""
    assert run.ending.violation is None
    result = check(run.history, CasRegister())
    assert (result.verdict, result.cause) == ("valid", None)
    nodes = [dump for name, dump in run.ending.dumps.items() if name.startswith("n")]
    digests = {dump.group: dump.digest for dump in nodes if not dump.group.startswith("n")}
    assert len(digests) == chains
    assert sum(dump.group.startswith("n") for dump in nodes) == spares
    assert all(dump.digest == digests.get(dump.group, dump.digest) for dump in nodes)
    late = [op for op in run.client_ops if op.time > run.healed + 3 * SECOND and op.f != "cas"]
    asked = {(op.key, op.f) for op in late if op.type == INVOKE}
    assert asked <= {(op.key, op.f) for op in late if op.type == OK}
    assert {key for key, _ in asked} == set(KEYS)


@pytest.mark.parametrize("name", list(SHARDED))
def test_storm_finds_no_fault_in_several_chains_and_spares(name: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        assert_whole(chain_storm(f"{name}/{seed}", **SHARDED[name]), **SHARDED[name])


def test_chain_without_faults_answers_everything() -> None:
    run = chain_storm(1, kinds=("mend",), lasts=2 * SECOND)
    assert {op.type for op in run.client_ops} <= {INVOKE, OK, "fail"}
    assert all(op.type != "fail" or op.f == "cas" for op in run.client_ops)
    assert_right(run)


@pytest.mark.parametrize(
    ("bug", "kinds", "seed"),  # the first that shows it; another might where a core has changed
    [
        ("no-lease", ("unmanaged", "split", "mend", "mend"), 3),
        ("dirty-newest", KINDS, 5),
        ("no-dedup", ("shape", "mend"), 6),
    ],
)
def test_storm_finds_a_chain_that_is_broken(bug: str, kinds: tuple[str, ...], seed: int) -> None:
    runs = (chain_storm(seed, kinds=kinds, bug=bug) for seed in (seed, *range(40)))
    assert any(check(run.history, CasRegister()).verdict == "invalid" for run in runs)


@pytest.mark.parametrize("bug", [b for b, v in BUGS.items() if v.kind == CORRECT])
def test_storm_accuses_no_harmless_difference(bug: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        run = chain_storm(f"{bug}/{seed}", bug=bug)
        assert run.ending.violation is None
        assert check(run.history, CasRegister()).verdict == "valid"


# --- read modes: how far reads are behind, by the versions that they tell


class Reads:
    """The ok reads of a run, and the versions that were acknowledged before any time."""

    def __init__(self, run: Run) -> None:
        self.begun: dict[int, Op] = {}
        self.pairs: list[tuple[Op, Op]] = []
        self._acknowledged: dict[int, list[tuple[Nanos, int]]] = {}
        for op in run.client_ops:
            assert isinstance(op.process, int)
            if op.type != OK:
                self.begun[op.process] = op
            elif op.f == "read":
                self.pairs.append((self.begun[op.process], op))
            else:
                versions = self._acknowledged.setdefault(op.key, [])
                newest = max(versions[-1][1] if versions else 0, op.position)
                versions.append((op.time, newest))

    def behind(self, age: Nanos = 0) -> list[int]:
        """For each read: by how many versions it was behind what had been acknowledged `age`
        before it began."""
        return [self._newest(begun, age) - op.position for begun, op in self.pairs]

    def _newest(self, begun: Op, age: Nanos) -> int:
        versions = self._acknowledged.get(begun.key, [])
        at = bisect_right(versions, (begun.time - age - 1, 1 << 60))
        return versions[at - 1][1] if at else 0


def reads(seed: int, **options: object) -> Reads:
    kinds = KINDS if seed % 2 else ("deaf", "mend")  # who is deaf falls behind
    run = chain_storm(seed, kinds=kinds, every=200 * MS, pause=20 * MS, **options)
    assert run.ending.violation is None
    return Reads(run)


def test_strong_reads_are_never_behind(seeds: Seeds) -> None:
    for seed in seeds(2):
        assert max(reads(seed).behind()) <= 0


def test_reads_bounded_by_time_are_behind_but_not_what_is_older_than_the_bound(
    seeds: Seeds,
) -> None:
    most = 0
    for seed in seeds(3):
        run = reads(seed, read_mode="bounded", bound="500ms")
        assert max(run.behind(500 * MS)) <= 0
        most = max(most, *run.behind())
    assert most > 0


def test_reads_bounded_by_versions_are_behind_by_no_more(seeds: Seeds) -> None:
    most = 0
    for seed in seeds(3):
        most = max(most, *reads(seed, read_mode="bounded", bound_versions=2).behind())
        assert most <= 2
    assert most > 0


@pytest.mark.parametrize("options", [{"bound": "500ms"}, {"bound_versions": 2}])
def test_replica_that_looks_at_no_bound_is_behind_by_more(options: dict[str, object]) -> None:
    runs = (reads(s, read_mode="bounded", bug="bound-ignored", **options) for s in range(12))
    if "bound" in options:
        assert any(max(run.behind(500 * MS)) > 0 for run in runs)
    else:
        assert any(max(run.behind()) > 2 for run in runs)


def test_eventual_reads_never_go_back_at_a_node(seeds: Seeds) -> None:
    for seed in seeds(2):
        seen: dict[tuple[object, object], list[tuple[Nanos, int]]] = {}
        for begun, op in reads(seed, read_mode="eventual").pairs:
            before = seen.setdefault((op.key, op.node), [(0, 0)])
            assert op.position >= before[bisect_right(before, (begun.time, 0)) - 1][1]
            before.append((op.time, max(op.position, before[-1][1])))
