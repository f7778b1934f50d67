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

from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.transactions import precedence
from weaklink.checker.transactions.events import GUESS, REFUTED, Events, Shape, TooWide
from weaklink.checker.transactions.level import (
    ATOMIC,
    CAUSAL,
    COMMITTED,
    LEVELS,
    ORDERS,
    PARALLEL,
    PLAIN,
    PREFIX,
    REPEATABLE,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT,
    STRONG,
    UNCOMMITTED,
    VIEW,
    Level,
    implied,
    level as named,
)
from weaklink.checker.transactions.observed import BREAKS, Flaw, Observed
from weaklink.checker.transactions.precedence import ANTI, APART, ORDER, Versions
from weaklink.checker.transactions.proof import Proof, prove
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Budget

FEW = 5  # swaps of two writers before anything is inferred
SWAPS = 300  # of two writers, before an order of two is tried for good
EASY = 10  # orders tried for a level with more order, where a weaker one is asked for
HARD = 200  # the same for snapshot isolation, where parallel snapshot isolation is asked for

STRICTEST = Level(SERIALIZABLE, STRONG)
AT_ONCE = {VIEW: "view", ATOMIC: "atomic"}
SHAPES = {
    **dict.fromkeys((UNCOMMITTED, COMMITTED, VIEW, ATOMIC), Shape(1, rules=())),
    **dict.fromkeys((CAUSAL, PARALLEL), Shape(1, rules=(ORDER,))),
    PREFIX: Shape(2, rules=(ORDER, ANTI), to_end=True),
    SNAPSHOT: Shape(2, rules=(ORDER, ANTI, APART)),
    **dict.fromkeys((REPEATABLE, SERIALIZABLE), Shape(1, rules=(ORDER, ANTI))),
}


class Verdict(Struct, frozen=True):
    """What is known of one level. `order` where it holds: the starts (2t) and ends (2t + 1) of all
    transactions t that happened; below prefix, where there is no one order that all see, that in
    which they commit. Where it does not: the `flaw` of one read, or the `proof`. `cause` says why
    nothing is known; `how` what decided, for those who make it faster."""

    verdict: str
    level: str
    order: Any = None
    flaw: Flaw | None = None
    proof: Proof | None = None
    cause: str = ""
    how: str = ""


def judge(observed: Observed, level: Level | str, budget: Budget) -> Verdict:
    """Whether the transactions keep a level. The budget is asked between steps, each of which takes
    time linear in the history or so."""
    asked = named(level) if isinstance(level, str) else level
    weaker = {each.isolation for each in implied(asked)}
    for flaw in observed.flaws:
        if BREAKS[flaw.name] in weaker:
            return Verdict(INVALID, asked.name, flaw=flaw, how="a read")
    try:
        if asked.isolation in SEARCHED:
            return _searched(observed, asked, budget)
        return _decided(observed, asked)
    except TooWide as error:
        return Verdict(UNKNOWN, asked.name, cause=str(error))


def judge_all(
    observed: Observed, budget: Budget, first: Sequence[Level] = (STRICTEST,)
) -> dict[Level, Verdict]:
    """The verdict on every level. Each is asked only where those on others do not settle it: then
    the order is that of a stronger level, the flaw or proof that of a weaker one. Those that the
    budget does not reach are unknown, but those in `first` are judged in any case."""
    if not observed.flaws and (search := _Search(observed, STRICTEST, budget)).schedule():
        verdicts = {STRICTEST: search.valid("schedule")}
    else:
        verdicts = {}
        quick = [level for level in LEVELS if level.isolation not in (*SLOW, REPEATABLE)]
        slow = [Level(name, order) for order in ORDERS for name in SLOW]
        for level in (*quick, *first, *slow):
            if stopped := budget.expired() if level not in first else None:
                verdicts[level] = Verdict(UNKNOWN, level.name, cause=stopped)
            elif not _settled(level, verdicts):
                verdicts[level] = judge(observed, level, budget)
    for order in ORDERS:  # all reads are by key: then these two allow the same
        same = verdicts.get(Level(SERIALIZABLE, order))
        if same:
            verdicts.setdefault(Level(REPEATABLE, order), same)
    return {level: _settled(level, verdicts) or verdicts[level] for level in LEVELS}


def _settled(level: Level, verdicts: Mapping[Level, Verdict]) -> Verdict | None:
    """The verdict that follows from those on other levels."""
    if level in verdicts and verdicts[level].verdict != UNKNOWN:
        return verdicts[level]
    for each, verdict in verdicts.items():
        if verdict.verdict == INVALID and each in implied(level):
            return replace(verdict, level=level.name)
        if verdict.verdict == VALID and level in implied(each):
            order = verdict.order
            if level.isolation not in (PREFIX, SNAPSHOT):  # then only the ends matter
                order = _both(order[order % 2 == 1] // 2)
            return replace(verdict, level=level.name, order=order)
    return None


SEARCHED = (PARALLEL, PREFIX, SNAPSHOT, REPEATABLE, SERIALIZABLE)
SLOW = (SERIALIZABLE, SNAPSHOT, PREFIX, PARALLEL, CAUSAL)  # the ones that mostly hold first


# Levels that one round of inference decides.


def _decided(observed: Observed, level: Level) -> Verdict:
    if level == Level(CAUSAL):  # the clocks of sessions are smaller, and their order mostly holds
        verdict = _decided(observed, Level(CAUSAL, SESSION))
        if verdict.proof is None or _is_of(level, Level(CAUSAL, SESSION), verdict.proof):
            return replace(verdict, level=level.name)
    events = Events(observed, level.order, SHAPES[level.isolation], grows=False)
    if level.isolation == UNCOMMITTED:
        events.forget_reads()
    elif level.isolation in AT_ONCE:
        events.see_at_once(AT_ONCE[level.isolation])
    elif level.isolation == CAUSAL and events.look(anew=True):
        events.force(ORDER, events.last.copy(), events.later.copy())
    if not events.is_closed:
        events.order_known()
        _, _, order, count = events.sorted()
        if count == events.nodes:
            return Verdict(VALID, level.name, order=_halves(events, order), how="inference")
    return Verdict(INVALID, level.name, proof=prove(events), how="inference")


def _halves(events: Events, order: Any) -> Any:
    """The order as starts and ends."""
    order = order[order < events.halves * events.txns]
    order = order[events.observed.happened[order // events.halves]]
    return order if events.halves == 2 else _both(order)


def _both(txns: Any) -> Any:
    """The start and end of each transaction, one after the other."""
    return np.repeat(2 * txns, 2) + np.tile([0, 1], len(txns))


# Levels that need a search.


def _searched(observed: Observed, level: Level, budget: Budget) -> Verdict:
    search = _Search(observed, level, budget)
    if search.schedule():
        return search.valid("schedule")
    for helper in _helpers(level):
        most = EASY if helper.order != level.order else HARD
        verdict = _Search(observed, helper, budget).verdict(most)
        if verdict.verdict == VALID and search.follow(verdict.order):
            return search.valid(verdict.how)
        if verdict.proof is not None and _is_of(level, helper, verdict.proof):
            return Verdict(INVALID, level.name, proof=verdict.proof, how=verdict.how)
        stopped = budget.expired()
        if stopped:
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


def _is_of(level: Level, helper: Level, proof: Proof) -> bool:
    """Whether a proof for a stronger level is one for this level, too."""
    stranger = {STRONG: set(), SESSION: {"time"}, PLAIN: {"time", "session"}}[level.order]
    kinds = {step.kind for step in proof.every_step()}
    return level.isolation == helper.isolation and not stranger & kinds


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
        self._level = level
        self._budget = budget
        self._events = events = Events(observed, level.order, SHAPES[level.isolation])
        events.order_known()
        happened = np.flatnonzero(observed.happened)
        likely = happened[np.lexsort((observed.call[happened], _moments(observed)[happened]))]
        ends = events.halves * likely + events.halves - 1
        moments = np.arange(events.halves * events.txns, events.nodes)
        self._wished = np.append(ends, moments).astype(np.int32)
        self._size = events.halves * len(happened) + events.moments
        self._order: Any = None
        self._swaps = self._tries = 0

    def verdict(self, most: int | None = None) -> Verdict:
        """Go through all steps, but try at most so many orders of two writers."""
        events = self._events
        refuted: list[Proof] = []
        tried: list[tuple[int, int, int]] = []  # edges before, and the writers a, b: b before a
        try:
            is_open = events.infer()
        except TooWide:
            if self._level.isolation != PARALLEL and self._swapped(SWAPS) is None:
                return self.valid("swaps")
            raise
        while True:
            while not is_open:
                proof = prove(events, refuted)
                guesses = proof.guesses()
                while tried and (tried[-1][2], tried[-1][1]) not in guesses:
                    tried.pop()
                if not tried:
                    return self._invalid(proof)
                events.count, a, b = tried.pop()
                events.before(a, b, REFUTED, len(refuted))
                refuted.append(proof)
                is_open = events.infer()
            pair = self._swapped(SWAPS)
            if pair is None:
                return self.valid("swaps" if self._swaps else "inference")
            stopped = self._budget.expired() or (self._tries == most and "too hard")
            if stopped:
                return self.unknown(stopped)
            a, b = pair
            self._tries += 1
            tried.append((events.count, a, b))
            events.before(b, a, GUESS)
            is_open = events.infer(anew=False)

    def schedule(self) -> bool:
        """Whether a schedule by times comes out, with few swaps. (Parallel snapshot isolation has
        to know first who sees whom.)"""
        return self._level.isolation != PARALLEL and self._swapped(FEW) is None

    def follow(self, order: Any) -> bool:
        """Whether an order of starts and ends that was found for a stronger level comes out."""
        events = self._events
        if self._level.isolation == PARALLEL:
            events.look(anew=True)
        moments = self._wished[self._wished >= events.halves * events.txns]
        was, ends = self._wished, order if events.halves == 2 else order[order % 2 == 1] // 2
        self._wished = np.append(ends, moments).astype(np.int32)
        is_right = self._attempt() is None
        self._wished = was
        return is_right

    def _swapped(self, most: int) -> tuple[int, int] | None:
        """Schedule, and where one waits for itself wish another order of two writers. None once it
        comes out, else the first pair that stood in the way."""
        events = self._events
        count = events.count
        first = pair = self._attempt()
        wished: set[tuple[int, int]] = set()
        while pair is not None and pair[0] >= 0 and pair not in wished and len(wished) < most:
            a, b = pair
            wished.add((b, a))
            self._swaps += 1
            events.before(b, a, GUESS)
            pair = self._attempt()
            if self._budget.expired():
                break
        events.count = count
        return None if pair is None else first

    def _attempt(self) -> tuple[int, int] | None:
        """Schedule all; None, and the order is kept, or the two writers that stood in the way."""
        events = self._events
        is_parallel = self._level.isolation == PARALLEL
        versions = _no_versions(events) if is_parallel else events.versions
        keys = events.observed.keys
        before = events.backwards()
        order, count, a, b = events.loop(precedence.schedule)(
            self._wished, events.nodes, events.halves, keys,
            int(APART in events.shape.rules), *before, versions,
        )  # fmt: skip
        if count < self._size:
            return a, b
        order = order[:count]
        if is_parallel:
            reader, a, b = events.loop(precedence.commit)(
                order, keys, *before, events.versions, events.reads,
                (events.chain, events.place), events.chains,
            )  # fmt: skip
            if reader >= 0:
                return a, b
        assert is_parallel or self._is_right(order), "an order that does not explain the reads"
        self._order = order
        return None

    def _is_right(self, order: Any) -> bool:
        """Run the order on a store, and compare it with all that is known."""
        events = self._events
        at = np.empty(events.nodes, np.int32)
        at[order] = np.arange(len(order))
        known = slice(events.count)
        is_kept = bool(np.all(at[events.source[known]] < at[events.target[known]]))
        apart = int(APART in events.shape.rules)
        return is_kept and events.loop(precedence.replay)(
            order, events.halves, events.observed.keys, apart, events.versions, events.reads
        )

    def valid(self, how: str) -> Verdict:
        """The verdict, with the order."""
        order = _halves(self._events, self._order)
        return Verdict(VALID, self._level.name, order=order, how=self._how(how))

    def _invalid(self, proof: Proof) -> Verdict:
        return Verdict(INVALID, self._level.name, proof=proof, how=self._how("inference"))

    def unknown(self, stopped: str) -> Verdict:
        """The verdict where the search may not go on."""
        cause = f"{stopped}: {self._tries} orders of two writers tried, none explains all reads"
        return Verdict(UNKNOWN, self._level.name, cause=cause, how=self._how("search"))

    def _how(self, how: str) -> str:
        return f"search: {self._tries} tries" if self._tries else how


def _no_versions(events: Events) -> Versions:
    """Nobody writes anything: a schedule is then any order that keeps the edges."""
    none = np.zeros(0, np.int32)
    starts = np.zeros(events.txns + 1, np.int32)
    return Versions(starts, none, np.zeros(events.observed.keys + 1, np.int32), none)
