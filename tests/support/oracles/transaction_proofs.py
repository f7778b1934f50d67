"""Checks a verdict against the history alone: its order is replayed, its proof
checked edge by edge."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tests.support.oracles.isolation_levels import Transaction, replays
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions.cycle_proof import Proof, Step
from weaklink.checker.transactions.isolation_levels import (
    ATOMIC,
    CAUSAL,
    COMMITTED,
    PARALLEL,
    PLAIN,
    PREFIX,
    SNAPSHOT,
    STRONG,
    UNCOMMITTED,
    VIEW,
    Level,
)
from weaklink.checker.transactions.reads_from import BREAKS, Observed
from weaklink.checker.transactions.solver import LevelResult, judge
from weaklink.harness.contracts.checker import Verdict

GIVEN = {"wr", "session", "time"}
Point = tuple[int, int]  # a transaction, 0 for its start or 1 for its end


def right(
    txns: Sequence[Transaction], observed: Observed, level: Level, names: Sequence[Any] = ()
) -> LevelResult:
    """The engine's verdict, which is shown to be right by itself."""
    verdict = judge(observed, level, Unlimited())
    if verdict.verdict == Verdict.VALID:
        assert replays(txns, level, verdict.order.tolist())
    elif verdict.flaw is not None:
        assert verdict.flaw.name in BREAKS
    else:
        assert verdict.verdict == Verdict.INVALID and verdict.proof is not None
        Proven(txns, level, names).check(verdict.proof)
    return verdict


class Proven:
    """The history of registers that a proof is about."""

    def __init__(
        self, txns: Sequence[Transaction], level: Level, names: Sequence[Any] = ()
    ) -> None:
        """`names` are those of the keys, if these are not numbered as they come."""
        self.txns, self.level = txns, level
        self.names = list(names or dict.fromkeys(key for txn in txns for _, key, _ in txn.parts))
        self.has_halves = level.isolation in (PREFIX, SNAPSHOT)

    def check(self, proof: Proof) -> None:
        """Raises AssertionError where a step does not follow, or is only assumed."""
        assert self.open_guesses(proof) == set()

    def open_guesses(self, proof: Proof) -> set[tuple[int, int]]:
        """Check all steps; what the proof assumes."""
        guesses = set()
        for i, step in enumerate(proof.steps):
            assert {*map(id, step.because)} <= {*map(id, proof.steps[:i])}
            if step.rule == "guess":
                assert self.both_write(step)
                guesses.add((step.source, step.target))
            elif step.rule == "refuted":
                assert self.both_write(step) and step.refuted is not None
                guesses |= self.open_guesses(step.refuted) - {(step.target, step.source)}
            else:
                getattr(self, step.rule or "given")(step, step.because)
        assert {*map(id, proof.cycle)} <= {*map(id, proof.steps)}
        self.cycle(proof.cycle)
        return guesses

    # what the history says

    def written(self, t: int, key: Any) -> Any:
        values = [v for f, k, v in self.txns[t].parts if (f, k) == ("w", key)]
        assert values, "it wrote nothing there"
        return values[-1]

    def read(self, t: int, key: Any, value: Any) -> None:
        assert self.txns[t].outcome == "ok" and ("r", key, value) in self.txns[t].parts

    def both_write(self, step: Step) -> bool:
        keys = [
            {k for f, k, _ in self.txns[t].parts if f == "w"} for t in (step.source, step.target)
        ]
        return bool(keys[0] & keys[1])

    def given(self, step: Step, _: Sequence[Step]) -> None:
        a, b = self.txns[step.source], self.txns[step.target]
        if step.kind == "wr":
            assert self.level.isolation != UNCOMMITTED and step.source != step.target
            key = self.names[step.key]
            self.read(step.target, key, self.written(step.source, key))
        elif step.kind == "session":
            assert self.level.order != PLAIN
            assert a.process == b.process and a.call < b.call and a.ret != FOREVER
        else:
            assert step.kind == "time" and self.level.order == STRONG and a.ret < b.call

    # what follows

    def order(self, step: Step, because: Sequence[Step]) -> None:
        key = self.names[step.key]
        self.written(step.source, key)
        self.read(step.reader, key, self.written(step.target, key))
        assert step.kind == "ww" and len({step.source, step.target, step.reader}) == 3
        self.leads(because, (step.source, 1), (step.reader, 0))
        self.premise(step.reader, because, key, self.written(step.target, key))

    def overwritten(self, step: Step, because: Sequence[Step]) -> None:
        key = self.names[step.key]
        self.written(step.target, key)
        assert step.kind == "rw" and step.source != step.target
        if step.writer < 0:
            self.read(step.source, key, None)
            assert not because
            return
        assert self.level.isolation not in (VIEW, ATOMIC, CAUSAL, PARALLEL)
        self.read(step.source, key, self.written(step.writer, key))
        to = 1 if self.level.isolation == PREFIX else 0
        self.leads(because, (step.writer, 1), (step.target, to))

    def apart(self, step: Step, because: Sequence[Step]) -> None:
        assert self.level.isolation == SNAPSHOT and self.both_write(step)
        self.leads(because, (step.source, 0), (step.target, 1))

    def premise(self, reader: int, because: Sequence[Step], key: Any, value: Any) -> None:
        """Weak levels see less: what counts for the order of writers."""
        kinds = {step.kind for step in because}
        isolation = self.level.isolation
        assert isolation not in (UNCOMMITTED, COMMITTED)
        if isolation in (VIEW, ATOMIC):
            assert len(because) == 1 and kinds <= GIVEN
        if isolation == VIEW:
            (step,) = because
            assert kinds == {"wr"}
            seen = self.names[step.key]
            parts = list(self.txns[reader].parts)
            first = parts.index(("r", seen, self.written(step.source, seen)))
            assert ("r", key, value) in parts[first:]
        if isolation == CAUSAL:
            assert kinds <= GIVEN
        if isolation == PARALLEL:
            assert "rw" not in kinds

    # paths and cycles

    def ends(self, step: Step) -> tuple[Point, Point]:
        leaves, arrives = (0, 1) if step.kind == "rw" else (1, 0)
        if step.kind == "ww" and self.level.isolation == PREFIX:
            arrives = 1
        return (step.source, leaves), (step.target, arrives)

    def joins(self, a: Point, b: Point) -> bool:
        return a[0] == b[0] and (a[1] <= b[1] or not self.has_halves)

    def leads(self, steps: Sequence[Step], start: Point, end: Point) -> None:
        at = start
        for step in steps:
            leaves, arrives = self.ends(step)
            assert self.joins(at, leaves)
            at = arrives
        assert self.joins(at, end)

    def cycle(self, steps: Sequence[Step]) -> None:
        assert steps
        start = self.ends(steps[0])[0]
        self.leads(steps, start, start)
        anti = [i for i, step in enumerate(steps) if step.kind == "rw"]
        if self.level.isolation in (VIEW, ATOMIC, CAUSAL, PARALLEL) and anti:
            (i,) = anti
            key = self.names[steps[i].key]
            rest = [*steps[i + 1 :], *steps[:i]]
            self.premise(steps[i].source, rest, key, None)


class ProvenLists(Proven):
    """The history of lists that a proof is about. Its lists tell the order of writers, too."""

    def appended(self, t: int, key: Any) -> list[Any]:
        return [value for f, k, value in self.txns[t].parts if (f, k) == ("append", key)]

    def lists(self, t: int, key: Any) -> list[list[Any]]:
        """What a transaction read of a key that others had appended."""
        own: list[Any] = []
        found = []
        for f, k, value in self.txns[t].parts:
            if (f, k) == ("append", key):
                own.append(value)
            elif k == key and self.txns[t].outcome == "ok":
                found.append(value[: len(value) - len(own)])
        return found

    def written(self, t: int, key: Any) -> Any:
        assert self.appended(t, key), "it appended nothing there"
        return self.appended(t, key)[-1]

    def read(self, t: int, key: Any, value: Any) -> None:
        assert any((seen or [None])[-1] == value for seen in self.lists(t, key))

    def both_write(self, step: Step) -> bool:
        return any(
            self.appended(step.source, key) and self.appended(step.target, key)
            for key in self.names
        )

    def given(self, step: Step, because: Sequence[Step]) -> None:
        if step.kind != "ww":
            super().given(step, because)
            return
        key = self.names[step.key]
        every = (seen for t in range(len(self.txns)) for seen in self.lists(t, key))
        line = max(every, key=len, default=[])
        a, b = self.appended(step.source, key), self.appended(step.target, key)
        places = [line.index(element) for element in a if element in line]
        # what no read shows came after all that one does
        later = [line.index(element) if element in line else len(line) for element in b]
        assert places and later and min(places) < max(later), "no list shows this order"

    def premise(self, reader: int, because: Sequence[Step], key: Any, value: Any) -> None:
        """What a reader saw before is checked on registers."""
