"""Counterexamples for random violations are small, and are not linearizable in isolation."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator

import pytest

from tests.support.generators import unique_collections
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, check
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.prove.messages.notes import CYCLE_NOTE
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op


def find_anomalies(name: str, histories: Iterable[History]) -> Iterator[tuple[History, Anomaly]]:
    """Yield each non-linearizable history with its first anomaly."""
    for history in histories:
        result = check(history, MODELS[name]())
        if result.verdict == Verdict.INVALID:
            yield history, result.anomalies[0]


def random_history(name: str, seed: int) -> History:
    return linearizability.SmallHistoryGenerator(
        random.Random(f"cores/{name}/{seed}"), MODELS[name](), name
    ).generate(10)


def random_collection_history(name: str, seed: int) -> History:
    rng = random.Random(f"cores/{name}/{seed}")
    model = unique_collections.MODELS[name]
    records = unique_collections.generate_collection_ops(
        rng, model, rng.choice((6, 12)), corruption_probability=0.2
    )
    return to_history(unique_collections.perturb_ops(rng, model, records))


def to_history(records: list[unique_collections.TimedOp]) -> History:
    """Convert timed operations to a history with one process per operation."""
    lines: list[tuple[float, int, Op]] = []
    for process, (call, ret, f, value, result) in enumerate(records):
        lines.append((call, 0, Op(-1, int(call * 1e6), process, INVOKE, f, value)))
        if ret != unique_collections.NO_RETURN:
            lines.append((ret, 1, Op(-1, int(ret * 1e6), process, OK, f, result)))
    lines.sort(key=lambda line: line[:2])
    return History(
        [Op(i, op.time, op.process, op.type, op.f, op.value) for i, (_, _, op) in enumerate(lines)]
    )


def counterexample_history(history: History, anomaly: Anomaly) -> History:
    """Return the history restricted to the counterexample."""
    kept = {*anomaly.proof.ops, anomaly.proof.culprit}
    ops = history.ops
    partner = history.partner
    return History([op for i, op in enumerate(ops) if i in kept or partner[i] in kept])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "counter", "append-list"])
def test_every_counterexample_is_verified(name: str, seeds: Seeds) -> None:
    invalid_count = 0
    for history, anomaly in find_anomalies(
        name, (random_history(name, seed) for seed in seeds(60))
    ):
        invalid_count += 1
        assert anomaly.proof.verified is True, (anomaly, history.ops)
        assert anomaly.kind and anomaly.proof.culprit in anomaly.proof.ops
    assert invalid_count > seeds.case_count / 5


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_register_counterexample_has_at_most_six_ops(name: str, seeds: Seeds) -> None:
    checked = 0
    for history, anomaly in find_anomalies(
        name, (random_history(name, seed) for seed in seeds(100))
    ):
        if anomaly.proof.start_states:
            continue  # It starts mid-history, which the oracle does not support.
        checked += 1
        model = MODELS[name]()
        assert len(anomaly.proof.ops) <= 6, (anomaly, history.ops)
        assert not linearizability.is_linearizable(
            model, counterexample_history(history, anomaly)
        ), (
            anomaly,
            history.ops,
        )
    assert checked > seeds.case_count / 6


@pytest.mark.parametrize("name", ["fifo-queue", "stack", "priority-queue"])
def test_collection_counterexamples_are_not_linearizable(name: str, seeds: Seeds) -> None:
    invalid_count = 0
    kinds = set()
    for history, anomaly in find_anomalies(
        name, (random_collection_history(name, seed) for seed in seeds(60))
    ):
        invalid_count += 1
        kinds.add(anomaly.kind)
        # Any number of takes may be cited: without its response, each could have taken the element.
        takes = {at for at in anomaly.proof.ops if history.ops[at].value is None}
        shown = set(anomaly.proof.ops) - takes | {
            at for e in anomaly.proof.cycle for at in (e.source.op, e.target.op)
        }
        assert anomaly.proof.verified is True and len(shown) <= 8, (anomaly, history.ops)
        needs_others = any(
            note == CYCLE_NOTE or "may also depend" in note for note in anomaly.proof.notes
        )
        if not anomaly.proof.start_states and not needs_others:
            model = MODELS[name]()
            assert not linearizability.is_linearizable(
                model, counterexample_history(history, anomaly)
            ), anomaly
    assert invalid_count > seeds.case_count / 3
    assert len(kinds) >= 3
