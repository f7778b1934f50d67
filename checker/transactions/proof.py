"""Why a level does not hold: a cycle, each step of it with its reason.

A step is known from the history (who read whom, sessions, real time, the order in a list), or a
rule forced it, as another order would close a cycle too: then it opens into the read and the steps
that the rule was applied to. Where neither order of two writers was forced, one was tried; the
proof that it leads to a cycle is the reason for the other one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.transactions import precedence
from weaklink.checker.transactions.events import (
    GUESS,
    INSIDE,
    KNOWN,
    READ,
    REFUTED,
    SESSION,
    TIME,
    Events,
)
from weaklink.checker.transactions.observed import NOBODY
from weaklink.checker.transactions.precedence import ANTI, APART, ORDER

KINDS = {
    ORDER: "ww",
    ANTI: "rw",
    APART: "ww",
    READ: "wr",
    KNOWN: "ww",
    SESSION: "session",
    TIME: "time",
    GUESS: "ww",
    REFUTED: "ww",
}
RULES = {ORDER: "order", ANTI: "overwritten", APART: "apart", GUESS: "guess", REFUTED: "refuted"}


class Step(Struct, frozen=True):
    """Transaction `source` comes before `target`. `kind`: ww, wr, rw, session or time; a wr,
    session or time step leads from an end to a start, a rw step from a start to an end, a ww step
    from an end to a start (in prefix: to an end). Why, by `rule`:

    ""           the history says so.
    order        `reader` read `key` from `target`, and `because` leads to it from `source`, which
                 wrote `key` too.
    overwritten  `source` read `key` from `writer` (or the first value), and `because` leads from
                 there to `target`, which wrote `key` too.
    apart        `because` leads from the start of `source` to the end of `target`, and both wrote
                 `key`.
    guess        tried, within a proof that refutes it.
    refuted      the other order of these writers leads to the cycle of `refuted`.

    `because` are places in the proof's steps, all before this one's."""

    source: int
    target: int
    kind: str
    rule: str = ""
    key: int = -1
    reader: int = -1
    writer: int = NOBODY
    because: tuple[int, ...] = ()
    refuted: Proof | None = None


class Proof(Struct, frozen=True):
    """A cycle, as places in `steps`: each leads to where the next one begins."""

    cycle: tuple[int, ...]
    steps: tuple[Step, ...]

    def guesses(self) -> set[tuple[int, int]]:
        """The writers whose order is assumed and not refuted within."""
        guesses = set()
        for step in self.steps:
            if step.rule == "guess":
                guesses.add((step.source, step.target))
            elif step.refuted is not None:
                guesses |= step.refuted.guesses() - {(step.target, step.source)}
        return guesses

    def every_step(self) -> Iterator[Step]:
        """All steps, also those of refuted guesses."""
        for step in self.steps:
            yield step
            if step.refuted is not None:
                yield from step.refuted.every_step()

    def transactions(self) -> set[int]:
        """The transactions that its steps name."""
        steps = self.every_step()
        ids = {txn for s in steps for txn in (s.source, s.target, s.reader, s.writer)}
        return ids - {NOBODY}

    def renumbered(self, txns: Sequence[int]) -> Proof:
        """Call transaction i by the number txns[i]."""
        name = [*txns, NOBODY]  # the last one is number -1
        steps = [
            replace(
                step,
                source=name[step.source],
                target=name[step.target],
                reader=name[step.reader],
                writer=name[step.writer],
                refuted=step.refuted and step.refuted.renumbered(txns),
            )
            for step in self.steps
        ]
        return Proof(self.cycle, tuple(steps))

    def plainest(self) -> list[tuple[Step, tuple[Step, ...]]]:
        """The cycle, each step with those that it follows from.

        Where `order` says that W2 comes before W1, the rest of the cycle leads from W1 to W2. So
        the reader of W1's value read it before W2 overwrote it, and yet comes after W2: told so the
        cycle is shorter, and has the name that people know."""
        cycle = [(self.steps[i], self._because(self.steps[i])) for i in self.cycle]
        while inferred := [step for step, _ in cycle if step.rule == "order"]:
            step = max(inferred, key=self.steps.index)
            rest = tuple(other for other, _ in cycle if other is not step)
            names = step.key, step.reader, step.target
            reads = Step(step.reader, step.source, "rw", "overwritten", *names)
            because = self._because(step)
            cycle = [(reads, rest), *((other, self._because(other)) for other in because)]
        return cycle

    def _because(self, step: Step) -> tuple[Step, ...]:
        return tuple(self.steps[i] for i in step.because)


def prove(events: Events, refuted: Sequence[Proof] = ()) -> Proof:
    """The proof of the cycle that the events have; `refuted` are the proofs that edges name."""
    return _Prover(events, refuted).proof()


class _Prover:
    """Looks for the paths that edges follow from. A step is named by its edge, or as (source,
    target, kind, row of the read) where it stands for a path of given edges."""

    def __init__(self, events: Events, refuted: Sequence[Proof]) -> None:
        self._events = events
        self._refuted = refuted
        ids = _ids(events)
        self._first, self._after = events.loop(precedence.linked)(
            events.nodes, events.source, ids, events.count
        )
        self._because: dict[Any, list[Any]] = {}

    def proof(self) -> Proof:
        events = self._events
        edge = self._closing()
        source, target = int(events.source[edge]), int(events.target[edge])
        is_direct = events.at_once and events.kind[edge] == ANTI
        if is_direct:
            back = [self._direct(target, source, int(events.cause[edge]))]
        else:
            limit = events.given if not events.grows and events.kind[edge] == ANTI else edge
            back = self._path(target, source, limit)
        cycle = [edge, *back]
        todo = list(cycle)
        while todo:
            step = todo.pop()
            if step not in self._because:
                self._because[step] = self._premise(step) if isinstance(step, int) else []
                todo += self._because[step]
        names = sorted(
            self._because, key=lambda name: (name, ()) if isinstance(name, int) else (-1, name)
        )
        place = {name: i for i, name in enumerate(names)}
        steps = [
            self._step(name, [place[cause] for cause in self._because[name]]) for name in names
        ]
        return Proof(tuple(place[name] for name in cycle), tuple(steps))

    def _closing(self) -> int:
        """An edge that closes a cycle with edges before it."""
        events = self._events
        last = events.count - 1
        if events.is_closed:
            return last
        _, _, order, count = events.sorted()
        is_free = [False] * events.nodes
        for v in order[:count].tolist():
            is_free[v] = True
        first, into = events.loop(precedence.linked)(
            events.nodes, events.target, _ids(events), events.count
        )
        seen: dict[int, int] = {}
        edges: list[int] = []
        v = is_free.index(False)
        while v not in seen:  # each that has no place in the order comes after such a one
            seen[v] = len(edges)
            edge = next(
                int(e) for e in into[first[v] : first[v + 1]] if not is_free[events.source[e]]
            )
            edges.append(edge)
            v = int(events.source[edge])
        return max(edges[seen[v] :])

    def _path(self, start: int, end: int, limit: int) -> list[Any]:
        """The steps from one event to another by edges before number `limit`."""
        events = self._events
        if start == end:
            return []
        path = events.loop(precedence.path)(
            events.nodes, self._first, self._after, events.target, start, end, limit
        )
        assert len(path), "an edge that follows from nothing"
        return list(self._named(path.tolist()))

    def _named(self, path: list[int]) -> Iterator[Any]:
        """Steps in place of edges: what is inside a transaction is none, and a way through moments
        is one."""
        events = self._events
        since = -1
        for edge in path:
            kind = events.kind[edge]
            if kind == TIME:
                since = int(events.source[edge]) // events.halves if since < 0 else since
                if events.target[edge] < events.halves * events.txns:
                    yield since, int(events.target[edge]) // events.halves, TIME, -1
                    since = -1
            elif kind != INSIDE:
                yield edge

    def _premise(self, edge: int) -> list[Any]:
        """What an edge follows from."""
        events = self._events
        kind, cause = int(events.kind[edge]), int(events.cause[edge])
        source, target = int(events.source[edge]), int(events.target[edge])
        half = events.halves - 1
        limit = edge if events.grows else events.given
        reader, _, writer = events.observed.reads
        if kind == ORDER:
            start = events.halves * int(reader[cause])
            if events.at_once:
                return [self._direct(source, start, cause)]
            return self._path(source, start, limit)
        if kind == ANTI and writer[cause] != NOBODY:
            to = target if events.shape.to_end else target - half
            return self._path(events.halves * int(writer[cause]) + half, to, limit)
        if kind == APART:
            return self._path(source - half, target + half, limit)
        return []

    def _direct(self, writer: int, reader: int, row: int) -> Any:
        """How the reader of a row saw a writer at once."""
        events = self._events
        first, _, origin = events.reads
        end = first[reader + 1] if events.at_once == "atomic" else row
        for j in range(first[reader], end):
            if origin[j] == writer:
                return writer, reader, READ, int(j)
        process = events.observed.process
        return writer, reader, SESSION if process[writer] == process[reader] else TIME, -1

    def _step(self, name: Any, because: list[int]) -> Step:
        events = self._events
        reader, key, writer = events.observed.reads
        if not isinstance(name, int):
            source, target, kind, row = name
            return Step(source, target, KINDS[kind], key=int(key[row]) if row >= 0 else -1)
        kind, cause = int(events.kind[name]), int(events.cause[name])
        edge = events.source[name], events.target[name]
        source, target = (int(event) // events.halves for event in edge)
        rule = RULES.get(kind, "")
        if kind == REFUTED:
            return Step(source, target, "ww", rule, refuted=self._refuted[cause])
        if kind in (APART, KNOWN):
            return Step(source, target, "ww", rule, cause, because=tuple(because))
        if cause < 0:
            return Step(source, target, KINDS[kind], rule)
        row_key = int(key[cause])
        if kind == READ:
            return Step(source, target, "wr", rule, row_key)
        who = int(reader[cause]), int(writer[cause])
        return Step(source, target, KINDS[kind], rule, row_key, *who, tuple(because))


def _ids(events: Events) -> Any:
    return np.arange(events.count, dtype=np.int32)
