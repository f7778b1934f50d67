"""An independent oracle confirms the plotted proofs about locks and the other recipes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from random import Random
from typing import NamedTuple

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.builders.histories import MS
from tests.support.generators import recipe_histories as plans
from tests.support.oracles import recipe_proofs as oracles
from tests.support.oracles.drawn_coordination import (
    AnomalyDrawing,
    ProofRules,
    draw,
    find_flaws,
    iter_damaged_drawings,
)
from tests.support.oracles.stated_facts import find_false_notes
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker
from weaklink.checker.properties.mutex import MutexChecker
from weaklink.checker.zookeeper.recipes.barrier import DoubleBarrierChecker
from weaklink.checker.zookeeper.recipes.configuration import ConfigRecipeChecker
from weaklink.checker.zookeeper.recipes.counter import CounterRecipeChecker
from weaklink.checker.zookeeper.recipes.leader_election import LeaderElectionChecker
from weaklink.checker.zookeeper.recipes.lock import LockRecipeChecker
from weaklink.checker.zookeeper.recipes.lock_atomicity import LockAtomicityChecker
from weaklink.checker.zookeeper.recipes.queue import QueueRecipeChecker
from weaklink.checker.zookeeper.recipes.tenures import LEASE_VOCABULARY
from weaklink.harness.history.history import History
from weaklink.harness.report.edge_kinds import EDGE_KINDS


class ProofSubject(NamedTuple):
    """A checker, with the runs to change, its oracle, and the codes that the sample must cover."""

    checker: Checker
    plan: Callable[[plans.SequentialRun], None]
    rules: ProofRules
    codes: str


LOCK_CODES = "token-reused token-not-increasing two-lock-holders stale-holder-write"
MUTEX_CODES = "token-not-increasing two-lock-holders"
SUBJECTS = {
    "fenced lock": ProofSubject(
        LockRecipeChecker(), plans.plan_lock, oracles.LockRules(fenced=True), LOCK_CODES
    ),
    "lease lock": ProofSubject(
        LockRecipeChecker(fenced=False, vocab=LEASE_VOCABULARY),
        plans.plan_lock,
        oracles.LockRules(fenced=False),
        LOCK_CODES,
    ),
    "election": ProofSubject(
        LeaderElectionChecker(),
        plans.plan_election,
        oracles.LockRules(fenced=True),
        "token-reused token-not-increasing two-leaders stale-holder-write older-leader-elected "
        "leader-outlived-session",
    ),
    "mutex": ProofSubject(
        MutexChecker(fencing=True), plans.plan_mutex, oracles.MutexRules(), MUTEX_CODES
    ),
    "mutex with a lease": ProofSubject(
        MutexChecker(25 * MS, fencing=True),
        plans.plan_mutex,
        oracles.MutexRules(25 * MS),
        MUTEX_CODES,
    ),
    "mutex of a session": ProofSubject(
        MutexChecker(session_bound=True, fencing=True),
        plans.plan_mutex,
        oracles.MutexRules(),
        MUTEX_CODES,
    ),
    "atomicity": ProofSubject(
        LockAtomicityChecker(),
        plans.plan_atomic_updates,
        oracles.AtomicityRules(),
        "partial-update-visible",
    ),
    "counter": ProofSubject(
        CounterRecipeChecker(),
        plans.plan_counter,
        oracles.CounterRules(),
        "lost-update counter-decreased counter-too-high",
    ),
    "configuration": ProofSubject(
        ConfigRecipeChecker(),
        plans.plan_configuration,
        oracles.ConfigurationRules(),
        "config-mixed unwritten-value non-monotonic-read config-not-ready",
    ),
    "queue": ProofSubject(
        QueueRecipeChecker(),
        plans.plan_queue,
        oracles.QueueRules(),
        "duplicate-delivery element-unexpected out-of-order-delivery element-lost",
    ),
    "barrier": ProofSubject(
        DoubleBarrierChecker(2),
        plans.plan_barrier,
        oracles.BarrierRules(),
        "barrier-entered-early barrier-left-early barrier-rounds-overlap",
    ),
}


def confirm_proof(subject: ProofSubject, seed: int) -> tuple[str, AnomalyDrawing]:
    """Generate an invalid history, confirm its proof, and return its code and its drawing."""
    rng = Random(seed)
    while True:
        history = plans.generate_changed_history(subject.plan, rng)
        result = subject.checker.check(history, UnlimitedBudget())
        if result.verdict == "invalid":
            break
    assert [anomaly.finding for anomaly in result.anomalies] == list(result.findings)
    drawings = [draw(anomaly, history) for anomaly in result.anomalies]
    for anomaly, drawing in zip(result.anomalies, drawings, strict=True):
        assert not find_flaws(drawing, subject.rules), drawing
        assert not find_false_notes(drawing, history), drawing
        assert {edge.kind for edge in anomaly.proof.cycle} <= set(EDGE_KINDS)
        assert anomaly.headline.endswith(")")
        # Without a cycle, the notes must argue about the drawn operations.
        names = "|".join(op.name for op in drawing.ops)
        assert drawing.arrows or drawing.find_note(rf"\b({names})\b"), drawing
    return result.findings[0].code, drawings[0]


def iter_cycles(subject: ProofSubject, seeds: Seeds, count: int) -> Iterator[AnomalyDrawing]:
    drawings = (confirm_proof(subject, seed)[1] for seed in seeds(count))
    return (drawing for drawing in drawings if drawing.arrows)


@pytest.mark.parametrize("name", SUBJECTS)
def test_oracle_accepts_proofs_and_rejects_damaged_ones(name: str, seeds: Seeds) -> None:
    subject = SUBJECTS[name]
    cycle_count = 0
    for drawing in iter_cycles(subject, seeds, 12):
        cycle_count += 1
        for damage, damaged in iter_damaged_drawings(drawing):
            assert find_flaws(damaged, subject.rules), (damage, drawing)
    assert cycle_count > 0


@pytest.mark.parametrize("name", ["counter", "configuration", "queue"])
def test_messages_name_no_key_if_the_history_has_none(name: str, seeds: Seeds) -> None:
    subject = SUBJECTS[name]
    messages = []
    for seed in seeds(30):
        keyed = plans.generate_changed_history(subject.plan, Random(seed))
        history = History([replace(op, key=UNSET) for op in keyed.ops])
        messages.append(subject.checker.check(history, UnlimitedBudget()).message or "")
    assert any(messages)
    assert not [message for message in messages if "UNSET" in message]


@pytest.mark.slow
@pytest.mark.parametrize("name", SUBJECTS)
def test_every_kind_of_violation_has_a_confirmed_proof(name: str, seeds: Seeds) -> None:
    subject = SUBJECTS[name]
    codes = Counter(confirm_proof(subject, seed)[0] for seed in seeds(400))
    assert set(codes) == set(subject.codes.split())
