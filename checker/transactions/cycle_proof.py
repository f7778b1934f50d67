"""Why a level does not hold: a cycle, each step of it with its reason.

A step is known from the history (who read whom, sessions, real time, the order in a list), or a
rule forced it, as another order would close a cycle too: then it opens into the read and the steps
that the rule was applied to. Where neither order of two writers was forced, one was tried; the
proof that it leads to a cycle is the reason for the other one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
from msgspec import Struct

from weaklink.checker.transactions import dependency_graph, graph_kernels
from weaklink.checker.transactions.dependency_graph import (
    AT_ONCE,
    INSIDE,
    READ,
    SESSION,
    TIME,
    Events,
)
from weaklink.checker.transactions.graph_kernels import ANTI, APART, ORDER
from weaklink.checker.transactions.isolation_levels import ATOMIC
from weaklink.checker.transactions.reads_from import NOBODY

STEPS = {  # the kind and the rule of a step, by the kind of its edge
    READ: ("wr", ""),
    SESSION: ("session", ""),
    TIME: ("time", ""),
    dependency_graph.KNOWN: ("ww", ""),
    ORDER: ("ww", "order"),
    ANTI: ("rw", "overwritten"),
    APART: ("ww", "apart"),
    dependency_graph.GUESS: ("ww", "guess"),
    dependency_graph.REFUTED: ("ww", "refuted"),
}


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

    Transactions have the numbers that they have in the whole history."""

    source: int
    target: int
    kind: str
    rule: str = ""
    key: int = -1
    reader: int = -1
    writer: int = NOBODY
    because: tuple[Step, ...] = ()
    refuted: Proof | None = None


class Proof(Struct, frozen=True):
    """A cycle, each step of which leads to where the next one begins. `steps` has these and all
    that they follow from, each after its reasons."""

    cycle: tuple[Step, ...]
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

    def plainest(self) -> Sequence[Step]:
        """The cycle as it is told.

        Where `order` says that W2 comes before W1, the rest of the cycle leads from W1 to W2. So
        the reader of W1's value read it before W2 overwrote it, and yet comes after W2: told so the
        cycle is shorter, and has the name that people know."""
        cycle = self.cycle
        while inferred := [step for step in cycle if step.rule == "order"]:
            step = max(inferred, key=self.steps.index)
            rest = tuple(other for other in cycle if other is not step)
            names = step.key, step.reader, step.target
            cycle = (Step(step.reader, step.source, *STEPS[ANTI], *names, rest), *step.because)
        return cycle


def prove(events: Events, refuted: Sequence[Proof] = ()) -> Proof:
    """The proof of the cycle that the events have; `refuted` are the proofs that edges name."""
    return _Prover(events, refuted).proof()


class _Prover:
    """Looks for the paths that edges follow from, and makes steps of them."""

    def __init__(self, events: Events, refuted: Sequence[Proof]) -> None:
        self._events, self._refuted = events, refuted
        self._ids = np.arange(events.count, dtype=np.int32)
        self._leaving = events.linked(events.edges.source, self._ids)
        self._is_at_once = events.level.isolation in AT_ONCE
        self._steps: list[Step] = []
        self._of_edge: dict[int, Step] = {}

    def proof(self) -> Proof:
        events = self._events
        last = self._closing()
        source, target, kind, row = self._edge(last)
        is_direct = self._is_at_once and kind == ANTI
        limit = events.given if kind == ANTI and not events.shape.is_searched else last
        cycle = [last] if is_direct else [last, *self._path(target, source, limit)]
        premises: dict[int, list[int]] = {}
        todo = list(cycle)
        for edge in todo:
            if edge not in premises and events.edges.kind[edge] not in (INSIDE, TIME):
                premises[edge] = self._premise(edge)
                todo += premises[edge]
        for edge, path in sorted(premises.items()):
            a, b, kind, cause = self._edge(edge)
            is_seen = self._is_at_once and kind == ORDER
            because = (self._direct(a, cause),) if is_seen else tuple(self._along(path))
            self._of_edge[edge] = self._step(a, b, kind, cause, because)
        steps = (*self._along(cycle), *([self._direct(target, row)] if is_direct else []))
        return Proof(steps, tuple(self._steps))

    def _edge(self, edge: int) -> list[int]:
        return [int(column[edge]) for column in self._events.edges]

    def _closing(self) -> int:
        """An edge that closes a cycle with edges before it."""
        events, source = self._events, self._events.edges.source
        if events.is_closed:
            return events.count - 1
        _, _, order, count = events.sorted()
        is_left = np.ones(events.nodes, np.bool_)
        is_left[order[:count]] = False
        first, into = events.linked(events.edges.target, self._ids)
        edges: dict[int, int] = {}
        v = int(is_left.argmax())
        while v not in edges:  # each that has no place in the order comes after such a one
            edges[v] = next(int(e) for e in into[first[v] : first[v + 1]] if is_left[source[e]])
            v = int(source[edges[v]])
        return max([*edges.values()][[*edges].index(v) :])

    def _path(self, start: int, end: int, limit: int) -> list[int]:
        """A shortest path from one event to another, of the edges before number `limit`."""
        events, edges = self._events, self._events.edges
        by = events.loop(graph_kernels.reach)(*self._leaving, edges.target, start, end, limit)
        path = []
        while end != start:
            assert by[end] >= 0, "an edge that follows from nothing"
            path.append(int(by[end]))
            end = edges.source[by[end]]
        return path[::-1]

    def _premise(self, edge: int) -> list[int]:
        """The path that an edge follows from."""
        events = self._events
        source, target, kind, cause = self._edge(edge)
        half = events.halves - 1
        limit = edge if events.shape.is_searched else events.given
        reader, _, writer = events.observed.reads
        if kind == ORDER and not self._is_at_once:
            return self._path(source, events.halves * reader[cause], limit)
        if kind == ANTI and writer[cause] != NOBODY:
            to = target if events.shape.to_end else target - half
            return self._path(events.end(writer[cause]), to, limit)
        if kind == APART:
            return self._path(source - half, target + half, limit)
        return []

    def _along(self, path: list[int]) -> Iterator[Step]:
        """The steps of a path. What is inside a transaction is none, and a way through moments is
        one."""
        moments = self._events.halves * self._events.txns  # the first of them
        for edge in path:
            source, target, kind, _ = self._edge(edge)
            if source < moments:
                since = source
            if kind == TIME and target < moments:
                yield self._step(since, target, TIME)
            elif edge in self._of_edge:
                yield self._of_edge[edge]

    def _direct(self, writer: int, row: int) -> Step:
        """How the reader of a row saw a writer at once."""
        seen = self._events.observed
        reader = int(seen.reads[0][row])
        end = seen.first_read[reader + 1] if self._events.level.isolation == ATOMIC else row
        for other in range(seen.first_read[reader], end):
            if seen.reads[2][other] == writer:
                return self._step(writer, reader, READ, other)
        is_own = seen.process[writer] == seen.process[reader]
        return self._step(writer, reader, SESSION if is_own else TIME)

    def _step(
        self, source: int, target: int, kind: int, cause: int = -1, because: tuple[Step, ...] = ()
    ) -> Step:
        """Add the step for such an edge to the proof."""
        seen, halves = self._events.observed, self._events.halves
        key, reader, writer = (
            cause if kind in (APART, dependency_graph.KNOWN) else -1,
            NOBODY,
            NOBODY,
        )
        if kind in (READ, ORDER, ANTI):
            reader, key, writer = (int(column[cause]) for column in seen.reads)
        txns = source // halves, target // halves, reader, writer
        a, b, reader, writer = (NOBODY if t == NOBODY else int(seen.number[t]) for t in txns)
        refuted = self._refuted[cause] if kind == dependency_graph.REFUTED else None
        self._steps.append(Step(a, b, *STEPS[kind], key, reader, writer, because, refuted))
        return self._steps[-1]
