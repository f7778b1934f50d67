"""A register's counterexample that has no cycle reads as a story.

The oracle here tries every order of the generated operations, and shares no code with the checker.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import cache
from math import inf
from random import Random
from typing import Any, NamedTuple

import pytest

from tests.support.builders.histories import history_from_rows
from tests.support.seeds import Seeds
from weaklink import MODELS, LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.linearizability.prove import from_cycle, story
from weaklink.checker.linearizability.prove.messages.notes import PROOF_ONLY_NOTE
from weaklink.checker.proof.anomaly import Anomaly


@pytest.fixture(autouse=True)
def find_no_cycles(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make every violation of an order need a story. Few small histories do otherwise."""
    monkeypatch.setattr(from_cycle, "find_cycle", lambda *args: None)


class Attempt(NamedTuple):
    """An operation. Its outcome is "ok", "info", "fail", or "refused" if the value differed."""

    start: float
    end: float
    f: str
    value: Any
    outcome: str = "ok"

    @property
    def deadline(self) -> float:
        return inf if self.outcome == "info" else self.end

    @property
    def written(self) -> list[Any]:
        if self.f == "read" or self.outcome in ("fail", "refused"):
            return []
        return [self.value[1] if self.f == "cas" else self.value]

    def accepts(self, state: Any) -> bool:
        if self.f == "cas":
            return bool(state == self.value[0]) != (self.outcome == "refused")
        return self.f != "read" or bool(state == self.value)


def has_valid_order(
    shown: Collection[Attempt], optional: Collection[Attempt] = (), initial: Any = None
) -> bool:
    required = {op for op in shown if op.outcome in ("ok", "refused")}

    @cache
    def search(state: Any, remaining: frozenset[Attempt]) -> bool:
        if not required & remaining:
            return True
        for op in remaining:
            skipped = {other for other in remaining if other.deadline < op.start}
            is_legal = op.accepts(state) and not skipped & required
            if is_legal and search([state, *op.written][-1], remaining - skipped - {op}):
                return True
        return False

    return search(initial, frozenset(required | {op for op in (*shown, *optional) if op.written}))


def generate_attempts(rng: Random, names: list[str], *, is_unique: bool) -> list[Attempt]:
    """Run a register with three values or unique ones, which now and then jumps to another."""
    attempts = []
    state = None
    width = rng.choice([0.4, 1.5, 3])
    for time in range(5, rng.randint(13, 22)):
        values = [0, 1, 2]
        if is_unique:  # Mostly recent values, and rarely one that is not written yet.
            recent = [value for op in attempts for value in op.written][-4:]
            values = [*recent * 5, time + 1]
        if time > 9 and rng.random() < 0.3:
            state = rng.choice(values)
        f = rng.choice(names)
        new = time if is_unique else rng.choice(values)
        old = rng.choice([state or 0, rng.choice(values)])
        value = {"read": state, "write": new, "cas": (old, new), "delete": None}[f]
        outcome = rng.choice(["ok"] * 6 + ["info", "fail"])
        op = Attempt(time - width * rng.random(), time + width * rng.random(), f, value, outcome)
        if op.accepts(state) and (outcome == "ok" or rng.random() < 0.5):
            state = [state, *op.written][-1]
        elif outcome == "ok":
            op = op._replace(outcome="refused")
        attempts.append(op)
    return attempts


def explain(attempts: list[Attempt], model: str) -> tuple[Anomaly, dict[int, Attempt]]:
    """Return the anomaly of an invalid history, and the operation at each index."""
    rows: list[tuple[Any, ...]] = []
    for process, op in enumerate(attempts):
        value = list(op.value) if op.f == "cas" else op.value
        rows.append((op.start, process, "invoke", op.f, None if op.f == "read" else value))
        if op.outcome in ("fail", "refused"):
            error = "busy" if op.outcome == "fail" else "precondition-failed"
            rows.append((op.end, process, "fail", op.f, value, {"error": error}))
        else:
            rows.append((op.end, process, op.outcome, op.f, value))
    history = history_from_rows(*sorted(rows, key=lambda row: row[0]))
    checker = LinearizabilityChecker(MODELS[model](), find_minimal_proof=True)
    (anomaly,) = checker.check(history, UnlimitedBudget()).anomalies
    return anomaly, {op.index: attempts[int(op.process)] for op in history.ops}


def verify_story(attempts: list[Attempt], model: str) -> Anomaly:
    anomaly, by_index = explain(attempts, model)
    marked = by_index[anomaly.proof.culprit]
    shown = {by_index[index] for index in anomaly.proof.ops}
    omitted = set(attempts) - shown
    assert not has_valid_order(shown, omitted)
    earlier = [op for op in set(attempts) - {marked} if op.start < marked.end]
    # A compare-and-set from a value to itself cannot be the origin of that value.
    written = [value for op in earlier for value in op.written if op.value != (value, value)]
    if not any(map(marked.accepts, [None, *written])):
        return anomaly  # The value had not been written, which test_cycle.py covers.
    # From the initial state, this needs the write behind each value that is read.
    assert has_valid_order(shown - {marked})

    proof = anomaly.minimal_proof or anomaly.proof
    optional = {by_index[index] for index in proof.optional_ops}
    required = {by_index[index] for index in proof.ops} - optional
    assert proof.verified
    assert not has_valid_order(required, attempts)

    assert PROOF_ONLY_NOTE not in anomaly.proof.notes
    note = " ".join(anomaly.proof.notes)
    if "omitted write" in note:
        named = re.search(r"by process (\d+)", note)
        assert not named or attempts[int(named[1])] in shown
        since = attempts[int(named[1])].start if named else -inf
        for op in omitted:
            if any(map(marked.accepts, op.written)):
                assert op.deadline < since or op.start > marked.end
    return anomaly


@pytest.mark.slow
@pytest.mark.parametrize("is_unique", [False, True], ids=["repeated", "unique"])
@pytest.mark.parametrize(
    ("model", "updates"),
    [("register", []), ("cas-register", ["cas", "cas"]), ("kv", ["cas", "delete"])],
)
def test_generated_counterexamples_are_stories(
    model: str, updates: list[str], is_unique: bool, seeds: Seeds, request: pytest.FixtureRequest
) -> None:
    for seed in seeds(350 if request.config.getoption("--real") else 25):
        rng = Random(seed)
        attempts: list[Attempt] = []
        while has_valid_order(attempts):
            attempts = generate_attempts(rng, ["read", "write", *updates], is_unique=is_unique)
        verify_story(attempts, model)


def in_sequence(*ops: tuple[Any, ...]) -> list[Attempt]:
    return [Attempt(2 * i, 2 * i + 1, *op) for i, op in enumerate(ops)]


def test_stale_read_is_shown_with_the_latest_write() -> None:
    attempts = in_sequence(
        ("write", 5),
        ("write", 6),
        ("write", 5),
        ("read", 5),
        ("write", 7),
        ("cas", (6, 5), "fail"),
        ("write", 8),
        ("read", 8),
        ("read", 5),
    )
    assert verify_story(attempts, "cas-register").proof.ops == (12, 16)


def test_writes_behind_a_compare_and_set_are_found_in_a_long_history() -> None:
    start = [("write", 0), ("cas", (0, 1)), ("cas", (1, 2))] * story.LOOK_BACK_OPS
    attempts = in_sequence(*start, ("read", 1))
    anomaly, by_index = explain(attempts, "cas-register")
    assert [by_index[index] for index in anomaly.proof.ops] == attempts[-4:]


def test_proof_is_shown_if_the_story_is_too_long() -> None:
    chain = [("cas", (0, 1)), ("cas", (1, 0))] * 15
    anomaly, _ = explain(in_sequence(("write", 0), *chain, ("read", 1)), "cas-register")
    assert anomaly.proof.verified
    assert anomaly.minimal_proof is None
    assert PROOF_ONLY_NOTE in anomaly.proof.notes
