"""Decides a level of isolation: finds an order that explains every read, or a cycle.

The steps, the cheapest first: a schedule guided by the times of return; stronger levels, whose
order serves too; the order of writers that is forced; schedules again, two writers swapped where
one waits for itself; then one order of such a pair is tried, and the other is a fact if that leads
to a cycle. Each try settles a pair, so it ends, or the budget does. Levels up to causal need no
search: one round of inference decides them (Biswas and Enea, OOPSLA 2019). To find any order for
the others is NP-complete.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions import graph_kernels
from weaklink.checker.transactions.cycle_proof import Proof, prove
from weaklink.checker.transactions.dependency_graph import (
    AT_ONCE,
    GUESS,
    REFUTED,
    SHAPES,
    Events,
    TooWide,
)
from weaklink.checker.transactions.graph_kernels import APART, ORDER
from weaklink.checker.transactions.isolation_levels import (
    CAUSAL,
    LEVELS,
    ORDERS,
    PARALLEL,
    PLAIN,
    PREFIX,
    REPEATABLE,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT,
    STRICT,
    STRONG,
    Level,
    implied,
)
from weaklink.checker.transactions.reads_from import BREAKS, Flaw, Observed
from weaklink.harness.contracts.checker import Budget, Verdict
from weaklink.harness.contracts.findings import Code, Finding

FEW = 5  # swaps of two writers before anything is inferred
SWAPS = 300  # of two writers, before an order of two is tried for good
EASY = 10  # orders tried for a level with more order, where a weaker one is asked for
HARD = 200  # the same for snapshot isolation, where parallel snapshot isolation is asked for

SLOW = (SERIALIZABLE, SNAPSHOT, PREFIX, PARALLEL, CAUSAL)  # the ones that mostly hold first


class LevelResult(Struct, frozen=True):
    """What is known of one level. Where it holds, `order` has the starts (2t) and ends (2t + 1) of
    all transactions t that happened; the starts only matter to prefix and snapshot isolation. Where
    it does not, there is the `flaw` of one read, or a `proof`. `cause` says why it is unknown."""

    verdict: Verdict
    order: Any = None
    flaw: Flaw | None = None
    proof: Proof | None = None
    cause: Finding | None = None


def judge(observed: Observed, level: Level, budget: Budget) -> LevelResult:
    """Whether the transactions keep a level. The budget is asked between steps, each of which takes
    time linear in the history or so."""
    for flaw in observed.flaws:
        if Level(BREAKS[flaw.name]) in implied(level):
            return LevelResult(Verdict.INVALID, flaw=flaw)
    try:
        if SHAPES[level.isolation].is_searched:
            return _searched(observed, level, budget)
        return _decided(observed, level)
    except TooWide as error:
        return LevelResult(Verdict.UNKNOWN, cause=Code.SEARCH_LIMIT.finding(str(error)))


def judge_all(
    observed: Observed, budget: Budget, first: Sequence[Level] = (STRICT,)
) -> dict[Level, LevelResult]:
    """The verdict on every level. Each is asked only where those on others do not settle it: then
    the order is that of a stronger level, the flaw or proof that of a weaker one. Those that the
    budget does not reach are unknown, but those in `first` are judged in any case."""
    if not observed.flaws and (valid := _Search(observed, STRICT, budget).schedule(FEW)):
        return dict.fromkeys(LEVELS, valid)
    verdicts = {}
    quick = [level for level in LEVELS if level.isolation not in (*SLOW, REPEATABLE)]
    slow = [Level(name, order) for order in ORDERS for name in SLOW]
    for level in (*quick, *first, *slow):
        if level not in first and (stopped := budget.expired()):
            verdicts[level] = LevelResult(Verdict.UNKNOWN, cause=stopped)
        elif not _settled(level, verdicts):
            verdicts[level] = judge(observed, level, budget)
    for order in ORDERS:  # all reads are by key: then these two allow the same
        if same := verdicts.get(Level(SERIALIZABLE, order)):
            verdicts.setdefault(Level(REPEATABLE, order), same)
    return {level: _settled(level, verdicts) or verdicts[level] for level in LEVELS}


def _settled(level: Level, verdicts: Mapping[Level, LevelResult]) -> LevelResult | None:
    """The verdict that follows from those that are known."""
    for each, verdict in verdicts.items():
        if verdict.verdict == Verdict.INVALID and each in implied(level):
            return verdict
        if verdict.verdict == Verdict.VALID and level in implied(each):
            return verdict
    return None


def _decided(observed: Observed, level: Level) -> LevelResult:
    """The verdict on a level that one round of inference decides."""
    if level == Level(CAUSAL):  # the clocks of sessions are smaller, and their order mostly holds
        verdict = _decided(observed, Level(CAUSAL, SESSION))
        if _serves(verdict, Level(CAUSAL, SESSION), level):
            return verdict
    events = Events(observed, level)
    if level.isolation in AT_ONCE:
        events.see_at_once()
    elif level.isolation == CAUSAL and events.look(anew=True):
        events.force(ORDER, events.last.copy(), events.later.copy())
    if not events.is_closed:
        events.order_known()
        _, _, order, count = events.sorted()
        if count == events.nodes:
            return _valid(events, order)
    return LevelResult(Verdict.INVALID, proof=prove(events))


def _valid(events: Events, order: Any) -> LevelResult:
    """The verdict, with an order of events as starts and ends."""
    order = order[order < events.halves * events.txns]
    order = order[events.observed.happened[order // events.halves]]
    return LevelResult(
        Verdict.VALID, order if events.halves == 2 else (2 * order[:, None] + [0, 1]).ravel()
    )


def _searched(observed: Observed, level: Level, budget: Budget) -> LevelResult:
    """The verdict on a level that needs a search."""
    search = _Search(observed, level, budget)
    if valid := search.schedule(FEW):
        return valid
    for helper in _helpers(level):
        most = EASY if helper.order != level.order else HARD
        verdict = _Search(observed, helper, budget).verdict(most)
        if _serves(verdict, helper, level):
            return verdict
        if stopped := budget.expired():
            return search.unknown(stopped)
    return search.verdict()


def _helpers(level: Level) -> list[Level]:
    """Stronger levels, whose order serves as well. What a database promises less than strictly it
    mostly keeps strictly, and the more is known to precede, the sooner there is an order."""
    more = ORDERS[ORDERS.index(level.order) + 1 :][::-1]
    if level.isolation != PARALLEL:
        return [Level(level.isolation, order) for order in more]
    helpers = [Level(name, order) for order in more for name in (SNAPSHOT, PARALLEL)]
    return [*helpers, Level(SNAPSHOT, level.order)]


def _serves(verdict: LevelResult, stronger: Level, level: Level) -> bool:
    """Whether the verdict on a stronger level is that on this level, too."""
    if verdict.proof is None:
        return verdict.verdict == Verdict.VALID
    stranger = {STRONG: set(), SESSION: {"time"}, PLAIN: {"time", "session"}}[level.order]
    kinds = {step.kind for step in verdict.proof.every_step()}
    return level.isolation == stronger.isolation and not stranger & kinds


def _moments(observed: Observed) -> Any:
    """When each transaction may have taken effect, as far as times say: by its return and those of
    its readers, and not while another version of a key that it wrote was there for certain, from
    the first of its returns to the last of its calls (Gibbons and Korach 1997, zones)."""
    rows = observed.versions
    keys, versions = observed.keys, observed.keys + len(rows.key)
    txn = np.repeat(np.arange(len(observed.happened)), np.diff(rows.first_write))
    readers = np.diff(rows.first_reader)
    version = np.append(np.arange(keys, versions), np.repeat(np.arange(versions), readers))
    user = np.append(txn, rows.reader)
    ret = np.minimum(observed.ret, FOREVER // 4)  # twice of which is a number, too
    first, last = np.full(versions, FOREVER // 4), np.full(versions, -1)
    np.minimum.at(first, version, ret[user])
    np.maximum.at(last, version, observed.call[user])
    first, last = 2 * first[keys:], 2 * last[keys:]
    zones = np.flatnonzero(first < last)
    zones = zones[np.lexsort((first[zones], rows.key[zones]))]
    if len(zones):
        order = np.lexsort((first, rows.key))
        place = np.empty_like(order)
        place[order] = np.cumsum(np.isin(order, zones)) - np.isin(order, zones) - 1
        zone = zones[place]  # the last one that began before, if there is one
        is_in = (place >= 0) & (rows.key[zone] == rows.key) & (first < last[zone])
        first = np.where(is_in, first[zone] - 1, first)
    moments = 2 * ret
    np.minimum.at(moments, txn, first)
    return moments


class _Search:
    """Looks for an order of one history."""

    def __init__(self, observed: Observed, level: Level, budget: Budget) -> None:
        self._is_parallel = level.isolation == PARALLEL
        self._budget = budget
        self._events = events = Events(observed, level)
        events.order_known()
        happened = np.flatnonzero(observed.happened)
        likely = happened[np.lexsort((observed.call[happened], _moments(observed)[happened]))]
        moments = np.arange(events.halves * events.txns, events.nodes)
        self._wished = np.append(events.end(likely), moments)
        self._size = events.halves * len(happened) + events.moments
        self._tries = 0

    def verdict(self, most: int | None = None) -> LevelResult:
        """Go through all steps, but try at most so many orders of two writers."""
        events, number = self._events, self._events.observed.number
        refuted: list[Proof] = []
        tried: list[tuple[int, int, int]] = []  # how many edges there were, and the two writers
        try:
            is_open = events.infer()
        except TooWide:
            if valid := self.schedule(SWAPS):
                return valid
            raise
        while True:
            while not is_open:
                proof = prove(events, refuted)
                guesses = proof.guesses()
                while tried and (number[tried[-1][1]], number[tried[-1][2]]) not in guesses:
                    tried.pop()
                if not tried:
                    return LevelResult(Verdict.INVALID, proof=proof)
                events.count, b, a = tried.pop()
                events.before(a, b, REFUTED, len(refuted))
                refuted.append(proof)
                is_open = events.infer()
            pair = self._swapped(SWAPS)
            if isinstance(pair, LevelResult):
                return pair
            if stopped := self._budget.expired():
                return self.unknown(stopped)
            if self._tries == most:
                return self.unknown(Code.SEARCH_LIMIT.finding("too hard", limit=most))
            a, b = pair
            self._tries += 1
            tried.append((events.count, b, a))
            events.before(b, a, GUESS)
            is_open = events.infer(anew=False)

    def schedule(self, swaps: int) -> LevelResult | None:
        """Valid if a schedule by times succeeds with so many swaps, else None. (Parallel snapshot
        isolation has to know first who sees whom.)"""
        came = None if self._is_parallel else self._swapped(swaps)
        return came if isinstance(came, LevelResult) else None

    def _swapped(self, most: int) -> LevelResult | tuple[int, int]:
        """Schedule, and swap two writers wherever one waits for itself. Valid once that succeeds,
        else the first pair that stood in the way."""
        events = self._events
        count = events.count
        first = came = self._attempt()
        wished: set[tuple[int, int]] = set()
        while isinstance(came, tuple) and len(wished) < most:
            a, b = came
            if a < 0 or came in wished:
                break
            wished.add((b, a))
            events.before(b, a, GUESS)
            came = self._attempt()
            if self._budget.expired():
                break
        events.count = count
        return came if isinstance(came, LevelResult) else first

    def _attempt(self) -> LevelResult | tuple[int, int]:
        """Schedule all: valid, or the two writers that stood in the way."""
        events = self._events
        seen, versions = events.observed, events.observed.versions
        if self._is_parallel:  # as if nobody wrote anything: any order that keeps the edges will do
            versions = versions._replace(first_write=np.zeros_like(versions.first_write))
        before = events.backwards()
        order, count, a, b = events.loop(graph_kernels.schedule)(
            self._wished, events.nodes, events.halves, seen.keys,
            APART in events.shape.rules, *before, versions,
        )  # fmt: skip
        if count < self._size:
            return a, b
        order = order[:count]
        if self._is_parallel:
            reader, a, b = events.loop(graph_kernels.commit)(
                order, seen.keys, *before, seen.versions, events.reads,
                (events.chain, events.place), events.chains,
            )  # fmt: skip
            if reader >= 0:
                return a, b
        assert self._is_parallel or self._is_right(order), "the order does not explain the reads"
        return _valid(events, order)

    def _is_right(self, order: Any) -> bool:
        """Run the order on a store, and compare it with all that is known."""
        events = self._events
        at = np.empty(events.nodes, np.int32)
        at[order] = np.arange(len(order))
        source, target = (at[column[: events.count]] for column in events.edges[:2])
        seen, apart = events.observed, APART in events.shape.rules
        return bool(np.all(source < target)) and events.loop(graph_kernels.replay)(
            order, events.halves, seen.keys, apart, seen.versions, events.reads
        )

    def unknown(self, stopped: Finding) -> LevelResult:
        """The verdict where the search may not go on."""
        cause = f"{stopped}: {self._tries} orders of two writers tried, none explains all reads"
        return LevelResult(Verdict.UNKNOWN, cause=replace(stopped, message=cause))
