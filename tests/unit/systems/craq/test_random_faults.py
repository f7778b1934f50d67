"""Tests that CRAQ stays linearizable under random faults and recovers promptly."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from bench.bugs.craq import VARIANTS as BUGS
from tests.support.random_faults import (
    RandomNemesis,
    StressInterpreter,
    StressRun,
    register_op_factory,
)
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, check
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build.components import build_system
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op, invoke
from weaklink.harness.interfaces.driver import DriverConfig, SystemSpec
from weaklink.harness.interfaces.workload import CORRECT
from weaklink.nemesis.actions import (
    CLIENTS,
    Action,
    ClusterView,
    DropLinks,
    KillNode,
    PauseNode,
    RunAdminOp,
    ShapeLinks,
)
from weaklink.systems.craq.cluster_config import NUM_SLOTS

ROLES = ("head", "middle", "tail", "manager")
FAULT_KINDS = (
    *("kill", "start", "start", "start", "pause", "resume", "resume", "mend", "mend", "calm"),
    *("cut", "split", "split", "shape", "strike", "strike", "strike", "slow", "deaf", "unmanaged"),
)
# Requires two chains.
FAULT_KINDS_WITH_MOVES = (*FAULT_KINDS, "move", "move", "move", "move", "move")
KEYS = (0, 1, 2)


class CraqRandomNemesis(RandomNemesis):
    """A random nemesis with additional CRAQ faults.

    It kills, pauses or slows nodes by role, partitions a node in one direction, isolates a node
    from the managers, and moves slots.
    """

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        return super().plan_actions(op, replace(view, nodes=(*view.nodes, *view.managers)), rng)

    def _nodes_with_random_role(self, view: ClusterView, rng: Random) -> tuple[str, ...]:
        return view.nodes_with_role(rng.choice(ROLES))

    def _strike(self, view: ClusterView, rng: Random) -> list[Action]:
        action = rng.choice((KillNode, KillNode, PauseNode))
        return [
            action(node)
            for node in self._nodes_with_random_role(view, rng)
            if node not in view.paused
        ]

    def _slow(self, view: ClusterView, rng: Random) -> list[Action]:
        endpoints = (*view.nodes, CLIENTS)
        links = [
            link
            for n in self._nodes_with_random_role(view, rng)
            for o in endpoints
            if o != n
            for link in ((n, o), (o, n))
        ]
        delay = rng.choice((20, 60, 150)) * MS
        shape = ShapeLinks(
            "", tuple(links), delay=delay, jitter=10 * MS, loss=rng.choice((0, 0, 0.1))
        )
        return [replace(shape, tag=self._new_tag())] if links else []

    def _deaf(self, view: ClusterView, rng: Random) -> list[Action]:
        links = [
            (n, o) for n in self._nodes_with_random_role(view, rng) for o in view.nodes if o != n
        ]
        if rng.random() < 0.5:
            links = [(o, n) for n, o in links]
        return [DropLinks(self._new_tag(), tuple(links))] if links else []

    def _move(self, view: ClusterView, rng: Random) -> list[Action]:
        first = rng.randrange(NUM_SLOTS)
        value = [first, rng.randrange(first, NUM_SLOTS), rng.randrange(2)]
        return [RunAdminOp(invoke("begin-move", value, process=NEMESIS))]

    def _unmanaged(self, view: ClusterView, rng: Random) -> list[Action]:
        node = rng.choice([n for n in view.nodes if n not in view.managers])
        managers = [m for m in view.managers if m.startswith("m")]
        links = [link for m in managers for link in ((m, node), (node, m))]
        return [DropLinks(self._new_tag(), tuple(links))]


def run_with_random_faults(
    seed: int | str,
    *,
    nodes: int = 3,
    kinds: Sequence[str] = FAULT_KINDS,
    every: Nanos = 150 * MS,
    lasts: Nanos = 4 * SECOND,
    clients: int = 6,
    pause: Nanos = 40 * MS,
    system: str = "craq",
    invariants: bool = True,
    **options: Any,
) -> StressRun:
    """Run with random faults, allow five seconds to recover, then read each key on each node."""
    spec = SystemSpec(system, nodes, options)
    cluster = build_system(spec)
    final_reads = [invoke("read", key=key, node=node) for key in KEYS for node in cluster.nodes]
    generator = StressInterpreter(
        cluster,
        register_op_factory(len(KEYS)),
        random_stream(seed, "storm"),
        clients=clients,
        fault_duration=lasts,
        fault_interval=every,
        think_time=pause,
        final_ops=final_reads,
    )
    nemesis = CraqRandomNemesis(kinds)
    driver_options = {"check_every": 20, "invariants": invariants}
    setup = DriverConfig(spec, cluster, nemesis, seed, clients, options=driver_options)
    return StressRun(generator, SimDriver().drive(setup, generator, lambda status: None))


SINGLE_CHAIN_OPTIONS: dict[str, dict[str, Any]] = {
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


def assert_correct_and_recovered(run: StressRun, nodes: int = 3) -> None:
    """Assert that the run was correct and that the chain recovered.

    The invariants held, the history is linearizable, all nodes serve reads and have the same state,
    and writes succeeded soon after the faults were healed.
    """
    assert run.result.violation is None
    result = check(run.history, CasRegisterModel())
    assert (result.verdict, result.message) == ("valid", None)
    names = [f"n{i + 1}" for i in range(nodes)]
    assert len({run.result.node_states[name].digest for name in names}) == 1
    servers = [dump for name, dump in run.result.node_states.items() if name not in names]
    assert len({dump.digest for dump in servers}) == len({len(dump.log) for dump in servers})
    assert run.recovery_time < 4 * SECOND
    reads = [op for op in run.client_ops if op.f == "read" and op.type == OK and op.time > run.end]
    assert {(op.key, op.node) for op in reads} == {(k, n) for k in KEYS for n in names}


@pytest.mark.parametrize("name", list(SINGLE_CHAIN_OPTIONS))
def test_chain_is_correct_under_random_faults(name: str, seeds: Seeds) -> None:
    options = SINGLE_CHAIN_OPTIONS[name]
    for seed in seeds(1):
        assert_correct_and_recovered(
            run_with_random_faults(f"{name}/{seed}", **options), options.get("nodes", 3)
        )


SHARDED_OPTIONS: dict[str, dict[str, Any]] = {
    "two-chains": {"nodes": 6, "chains": 2},
    "spare": {"nodes": 4, "spares": 1},
    "two-chains-and-spares": {"nodes": 8, "chains": 2, "spares": 2, "every": 100 * MS},
    "three-short-chains": {"nodes": 7, "chains": 3, "spares": 1},
    "moving": {
        "nodes": 6,
        "chains": 2,
        "kinds": FAULT_KINDS_WITH_MOVES,
        "every": 100 * MS,
        "timeout": "250ms",
    },
    "moving-and-plain": {
        **{
            "nodes": 5,
            "chains": 2,
            "spares": 1,
            "kinds": FAULT_KINDS_WITH_MOVES,
            "every": 100 * MS,
        },
        **{"timeout": "250ms", "apportioned": False},
    },
    "sharded-and-plain": {"nodes": 7, "chains": 2, "spares": 1, "apportioned": False},
}


def assert_shards_correct_and_recovered(
    run: StressRun, chains: int = 1, spares: int = 0, **options: Any
) -> None:
    """Assert that the run was correct and that every chain recovered.

    The invariants held, the history is linearizable, the numbers of chains and spares are as
    configured, the nodes of each chain have the same state, and every key is available again.
    """
    assert run.result.violation is None
    result = check(run.history, CasRegisterModel())
    assert (result.verdict, result.message) == ("valid", None)
    nodes = [dump for name, dump in run.result.node_states.items() if name.startswith("n")]
    digests = {dump.group: dump.digest for dump in nodes if not dump.group.startswith("n")}
    assert len(digests) == chains
    assert sum(dump.group.startswith("n") for dump in nodes) == spares
    assert all(dump.digest == digests.get(dump.group, dump.digest) for dump in nodes)
    late = [op for op in run.client_ops if op.time > run.healed_at + 3 * SECOND and op.f != "cas"]
    invoked = {(op.key, op.f) for op in late if op.type == INVOKE}
    assert invoked <= {(op.key, op.f) for op in late if op.type == OK}
    assert {key for key, _ in invoked} == set(KEYS)


@pytest.mark.parametrize("name", list(SHARDED_OPTIONS))
@pytest.mark.slow
def test_shards_and_spares_are_correct_under_random_faults(name: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        assert_shards_correct_and_recovered(
            run_with_random_faults(f"{name}/{seed}", **SHARDED_OPTIONS[name]),
            **SHARDED_OPTIONS[name],
        )


@pytest.mark.slow
def test_every_op_completes_without_faults() -> None:
    run = run_with_random_faults(1, kinds=("mend",), lasts=2 * SECOND)
    assert {op.type for op in run.client_ops} <= {INVOKE, OK, "fail"}
    assert all(op.type != "fail" or op.f == "cas" for op in run.client_ops)
    assert_correct_and_recovered(run)


@pytest.mark.slow
@pytest.mark.parametrize(
    # The first seed that exposes the bug. Others are tried in case the implementation changed.
    ("bug", "kinds", "seed"),
    [
        ("no-lease", ("unmanaged", "split", "mend", "mend"), 32),
        ("dirty-newest", FAULT_KINDS, 5),
        ("no-dedup", ("shape", "mend"), 10),
    ],
)
def test_random_faults_expose_seeded_bug(bug: str, kinds: tuple[str, ...], seed: int) -> None:
    runs = (
        run_with_random_faults(seed, kinds=kinds, bug=bug, invariants=False)
        for seed in (seed, *range(40))
    )
    assert any(check(run.history, CasRegisterModel()).verdict == "invalid" for run in runs)


@pytest.mark.parametrize("bug", [b for b, v in BUGS.items() if v.kind == CORRECT])
@pytest.mark.slow
def test_harmless_variant_causes_no_false_positive(bug: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        run = run_with_random_faults(f"{bug}/{seed}", bug=bug)
        assert run.result.violation is None
        assert check(run.history, CasRegisterModel()).verdict == "valid"


# Read modes: staleness, measured by the version that each read returns


class ReadStaleness:
    """The successful reads of a run, and the newest acknowledged version of each key over time."""

    def __init__(self, run: StressRun) -> None:
        self.invocations: dict[int, Op] = {}
        self.reads: list[tuple[Op, Op]] = []
        self._acknowledged: dict[int, list[tuple[Nanos, int]]] = {}
        for op in run.client_ops:
            assert isinstance(op.process, int)
            if op.type != OK:
                self.invocations[op.process] = op
            elif op.f == "read":
                self.reads.append((self.invocations[op.process], op))
            else:
                versions = self._acknowledged.setdefault(op.key, [])
                newest = max(versions[-1][1] if versions else 0, op.position)
                versions.append((op.time, newest))

    def versions_behind(self, age: Nanos = 0) -> list[int]:
        """Return how many versions each read lagged behind.

        The reference is the newest version acknowledged more than `age` before the read's
        invocation.
        """
        return [
            self._newest_acknowledged(invocation, age) - op.position
            for invocation, op in self.reads
        ]

    def _newest_acknowledged(self, invocation: Op, age: Nanos) -> int:
        versions = self._acknowledged.get(invocation.key, [])
        index = bisect_right(versions, (invocation.time - age - 1, 1 << 60))
        return versions[index - 1][1] if index else 0


def measure_staleness(seed: int, **options: object) -> ReadStaleness:
    kinds = FAULT_KINDS if seed % 2 else ("deaf", "mend")  # A partitioned node falls behind.
    run = run_with_random_faults(seed, kinds=kinds, every=200 * MS, pause=20 * MS, **options)
    assert run.result.violation is None
    return ReadStaleness(run)


@pytest.mark.slow
def test_strong_reads_are_never_stale(seeds: Seeds) -> None:
    for seed in seeds(2):
        assert max(measure_staleness(seed).versions_behind()) <= 0


@pytest.mark.slow
def test_time_bounded_reads_are_stale_only_within_the_bound(
    seeds: Seeds,
) -> None:
    max_lag = 0
    for seed in seeds(3):
        staleness = measure_staleness(seed, read_mode="bounded", bound="500ms")
        assert max(staleness.versions_behind(500 * MS)) <= 0
        max_lag = max(max_lag, *staleness.versions_behind())
    assert max_lag > 0


@pytest.mark.slow
def test_version_bounded_reads_are_stale_only_within_the_bound(seeds: Seeds) -> None:
    max_lag = 0
    for seed in seeds(3):
        max_lag = max(
            max_lag,
            *measure_staleness(seed, read_mode="bounded", bound_versions=2).versions_behind(),
        )
        assert max_lag <= 2
    assert max_lag > 0


@pytest.mark.parametrize("options", [{"bound": "500ms"}, {"bound_versions": 2}])
@pytest.mark.slow
def test_bound_ignored_bug_exceeds_the_staleness_bound(options: dict[str, object]) -> None:
    runs = (
        measure_staleness(s, read_mode="bounded", bug="bound-ignored", invariants=False, **options)
        for s in range(12)
    )
    if "bound" in options:
        assert any(max(run.versions_behind(500 * MS)) > 0 for run in runs)
    else:
        assert any(max(run.versions_behind()) > 2 for run in runs)


@pytest.mark.slow
def test_eventual_reads_are_monotonic_per_node(seeds: Seeds) -> None:
    for seed in seeds(2):
        versions_by_replica: dict[tuple[object, object], list[tuple[Nanos, int]]] = {}
        for invocation, op in measure_staleness(seed, read_mode="eventual").reads:
            versions = versions_by_replica.setdefault((op.key, op.node), [(0, 0)])
            assert op.position >= versions[bisect_right(versions, (invocation.time, 0)) - 1][1]
            versions.append((op.time, max(op.position, versions[-1][1])))
