"""Cores of random violations: small, of the same kind, and contradictions by themselves."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator

import pytest

from tests.support.generators import unique_collections
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, check
from weaklink.harness.contracts.checker import Anomaly, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op


def anomalies(name: str, histories: Iterable[History]) -> Iterator[tuple[History, Anomaly]]:
    """Those that are not linearizable, and why."""
    for history in histories:
        result = check(history, MODELS[name]())
        if result.verdict == Verdict.INVALID:
            yield history, result.anomalies[0]


def of_dice(name: str, seed: int) -> History:
    return linearizability.Dice(
        random.Random(f"cores/{name}/{seed}"), MODELS[name](), name
    ).history(10)


def of_boxes(name: str, seed: int) -> History:
    rng, model = random.Random(f"cores/{name}/{seed}"), unique_collections.MODELS[name]
    told = unique_collections.history(rng, model, rng.choice((6, 12)), wrong=0.2)
    return recorded(unique_collections.spoiled(rng, model, told))


def recorded(told: list[unique_collections.Told]) -> History:
    """As a history, an operation a process."""
    lines: list[tuple[float, int, Op]] = []
    for process, (call, ret, f, value, result) in enumerate(told):
        lines.append((call, 0, Op(-1, int(call * 1e6), process, INVOKE, f, value)))
        if ret != unique_collections.NEVER:
            lines.append((ret, 1, Op(-1, int(ret * 1e6), process, OK, f, result)))
    lines.sort(key=lambda line: line[:2])
    return History(
        [Op(i, op.time, op.process, op.type, op.f, op.value) for i, (_, _, op) in enumerate(lines)]
    )


def alone(history: History, anomaly: Anomaly) -> History:
    """The core, its chains with it, as a history of its own."""
    kept = {*anomaly.core, anomaly.at, *(op for fold in anomaly.folded for op in fold.ops)}
    ops, partner = history.ops, history.partner
    return History([op for i, op in enumerate(ops) if i in kept or partner[i] in kept])


@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "counter", "append-list"])
def test_every_core_was_verified(name: str, seeds: Seeds) -> None:
    found = 0
    for history, anomaly in anomalies(name, (of_dice(name, seed) for seed in seeds(60))):
        found += 1
        assert anomaly.verified is True, (anomaly, history.ops)
        assert anomaly.kind and anomaly.at in anomaly.core
    assert found > seeds.cases / 5


@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_a_core_of_a_register_is_at_most_six_operations_beside_its_chains(
    name: str, seeds: Seeds
) -> None:
    sure = 0
    for history, anomaly in anomalies(name, (of_dice(name, seed) for seed in seeds(100))):
        if anomaly.starts:
            continue  # it begins in the middle: the oracle knows only the beginning
        sure += 1
        model = MODELS[name]()
        assert len(anomaly.core) <= 6, (anomaly, history.ops)
        assert not linearizability.is_linearizable(model, alone(history, anomaly)), (
            anomaly,
            history.ops,
        )
    assert sure > seeds.cases / 6


@pytest.mark.parametrize("name", ["fifo-queue", "stack", "priority-queue"])
def test_cores_of_collections_contradict_themselves(name: str, seeds: Seeds) -> None:
    found, kinds = 0, set()
    for history, anomaly in anomalies(name, (of_boxes(name, seed) for seed in seeds(60))):
        found += 1
        kinds.add(anomaly.kind)
        # Any number of takes may be named: without its answer, each could have taken the element.
        takes = {at for at in anomaly.core if history.ops[at].value is None}
        shown = {*anomaly.core} - takes | {at for e in anomaly.edges for at in (e.source, e.target)}
        assert anomaly.verified is True and len(shown) <= 8, (anomaly, history.ops)
        if not anomaly.starts and not anomaly.notes:
            model = MODELS[name]()
            assert not linearizability.is_linearizable(model, alone(history, anomaly)), anomaly
    assert found > seeds.cases / 3
    assert len(kinds) >= 3
