"""The checker `bounded-staleness`: reads may be behind, by so many versions or so much time.

Each key by itself. Its changes (writes, compare-and-sets, appends, increments) have an order, each
taking effect at one moment between its call and its return; those without an answer may be left
out. A read is right

- within `bound`, if what it saw was the newest at some moment from `bound` before its call to its
  return;
- within `versions` K, if what it saw was at most K versions older than the newest at some moment
  from its call to its return, which says the same as: at most K older than what was the newest when
  it was called, or newer. (Versions follow one another at different moments, so at some moment
  between the two every step between is the newest.)

With neither, reads may be as old as they like, but not from the future, nor of what nobody wrote.
A history is valid if there are such moments, the same for all reads of a key; each bound is judged
by itself. So a correct system is never accused: its own moments are such ones, whatever is not
known, and to allow more moments, orders and outcomes only makes more histories valid.

Both come down to linearizability. In time: what is asked of a read called at c within `bound` is
what linearizability asks of one called at c - bound, so the reads' calls are moved to there. In
versions: it is linearizability for a model whose reads may be answered from any of the last K + 1
states (`Recent`). For lists and counters the order is known and no search is
needed (monitors/append_only.py, with K as slack): a read at place p says that the change at p + K
+ 1 was not there at its call, and nothing else. A register's order is tried as the system tells it
(`position`); only where that does not do there is a search.

`monotone` asks in addition that reads through one node do not go back: of two of which the first
had returned before the second was called, the second sees no older version. It is judged where the
order is known. Result.data counts how far behind the reads were, where the order is known.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.budget import DEFAULT_MEMORY_LIMIT
from weaklink.checker.base.op_queries import Unfit, greatest_so_far, grouped
from weaklink.checker.base.violation import (
    DRAWN,
    Rule,
    Violation,
    anomaly,
    of_wrong_keys,
)
from weaklink.checker.linearizability.dispatch.portfolio import (
    Deciding,
    KeyVerdict,
    decide,
    verdict_of,
)
from weaklink.checker.linearizability.dispatch.scheduler import Rounds
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, columns
from weaklink.checker.linearizability.explain.counterexample import Explanation, real_time
from weaklink.checker.linearizability.explain.explain import explain, indexed
from weaklink.checker.linearizability.explain.messages import counters_and_lists, phrases
from weaklink.checker.linearizability.monitors import append_only
from weaklink.checker.linearizability.monitors.append_only import Chain
from weaklink.checker.linearizability.search.common import Meter, Progress
from weaklink.checker.models.base import OBSERVER, UNKNOWN as UNKNOWN_RESULT, UPDATE, Model, tag
from weaklink.checker.models.kv import Kv
from weaklink.checker.models.register import CasRegister
from weaklink.harness.analysis.fault_intervals import background
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.checker import Anomaly, Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import several
from weaklink.harness.history.history import History

Tasks = Sequence[Task]
Seen = tuple[int, Task]  # the place of a version in its order, and who wrote or saw it
Explain = Callable[[Budget], Anomaly]  # tells what is wrong with a key; only a few are asked to

REORDERED = Rule(
    Code.WRITES_REORDERED, "out of order", "writes took effect in another order than they were made"
)
WENT_BACK = Rule(Code.NON_MONOTONIC_READ, "went back", "a node went back to an older version")


class Bounds(Struct, frozen=True):
    """What reads may be behind; None where it does not matter."""

    time: Nanos | None
    versions: int | None
    monotone: bool


class BoundedStaleness:
    """The checker. `bound` is in ns; `monotone` also asks that no node's reads go back."""

    name = "bounded-staleness"

    def __init__(
        self,
        *,
        bound: Nanos | None = None,
        versions: int | None = None,
        monotone: bool = False,
        memory_limit: int = DEFAULT_MEMORY_LIMIT,
    ) -> None:
        self._bounds = Bounds(bound, versions, monotone)
        self._memory = memory_limit

    def check(self, history: History, budget: Budget) -> Result:
        """Valid, invalid with an anomaly for each of the first bad keys, or unknown."""
        early = FOREVER if self._bounds.time is None else self._bounds.time
        try:
            encoded = encode(history, Kv(), "key")
            stretched = encode(history, Kv(), "key", early)
        except Unfit as error:
            return Result.unknown(error.finding())
        each = zip(encoded.keys, encoded.tasks, stretched.tasks, strict=True)
        keys = [_Key(history, self._bounds, *one) for one in each]
        found: dict[int, Explain | None] = {}
        works = {place: key.decide for place, key in enumerate(keys)}
        rounds = Rounds(works, self._memory, found.__setitem__)
        rounds.run(budget)
        bad = {place: tell for place in sorted(found) if (tell := found[place])}
        decided = len(keys) - len(rounds.reached)
        data = {"keys": len(keys), "decided": decided, "invalid_keys": [keys[i].name for i in bad]}
        data |= _counted(keys, history)
        if bad:
            anomalies = [tell(budget) for tell in [*bad.values()][:DRAWN]]
            return of_wrong_keys(anomalies, len(bad), data)
        if not rounds.reached:
            return Result(Verdict.VALID, None, data)
        assert rounds.stopped is not None
        message = f"{rounds.stopped}: {decided} of {len(keys)} keys decided"
        return Result.unknown(replace(rounds.stopped, message=message), data)


class _Key:
    """One key's tasks. In `stretched` the reads are called as much earlier as they may be behind.
    `chain` is the order of its versions, where that is known."""

    def __init__(
        self, history: History, bounds: Bounds, name: Any, tasks: Tasks, stretched: Tasks
    ) -> None:
        self._history, self._bounds, self.name = history, bounds, name
        self._tasks, self._stretched = tasks, stretched
        self._model = Kv().of([task.f for task in tasks])
        self.chain = _chain(self._model, tasks, history)
        self.seen = _seen(self.chain) if self.chain else []

    def decide(self, meter: Meter, progress: Progress) -> Generator[None, None, Explain | None]:
        """Judge the key by each bound in turn, up to the first that it breaks."""
        verdict = yield from decide(self._model, self._stretched, meter)
        if not verdict.valid:
            return partial(self._too_old, verdict)
        if (allowed := self._bounds.versions) is not None:
            verdict = yield from self._decide_versions(allowed, meter)
            if not verdict.valid:
                return partial(self._too_many_versions, verdict, allowed)
        if self._bounds.monotone and (back := _first_back(self.seen, self._history)):
            return partial(self._went_back, back)
        return None

    def _decide_versions(self, allowed: int, meter: Meter) -> Deciding:
        model, tasks = self._model, self._tasks
        if append_only.is_fit(model, tasks):
            end = yield from append_only.first_violation(model, tasks, allowed)
            return verdict_of(columns(tasks), end, "growing")
        if self.chain and append_only.ordered(self.chain, allowed) is None:
            return KeyVerdict(True, "positions")
        return (yield from decide(Recent(model, allowed), telling(model, tasks), meter))

    # --- words and pictures

    def _too_old(self, verdict: KeyVerdict, budget: Budget) -> Anomaly:
        """What is told of the stretched history, with the bound in it."""
        history, bound = self._history, self._bounds.time
        if bound is None:
            return self._explained(self._model, self._stretched, verdict, budget)
        earlier = f", more than {show(bound)} earlier"
        told = self._explained(self._model, self._stretched, verdict, budget, earlier)
        reads = {history.index(task.at) for task in self._tasks if task.f == "read"}
        label = f"had returned more than {show(bound)} before"
        edges = tuple(
            replace(e, label=label) if e.kind == "rt" and e.target in reads else e
            for e in told.edges
        )
        sentence = f"{told.sentence}; at most {show(bound)} behind is allowed"
        return replace(told, sentence=sentence, edges=edges)

    def _too_many_versions(self, verdict: KeyVerdict, allowed: int, budget: Budget) -> Anomaly:
        limit = f"{several(allowed, 'version')} {'is' if allowed == 1 else 'are'} allowed"
        late = append_only.ordered(self.chain, allowed) if self.chain else None
        if late is None:
            tasks = telling(self._model, self._tasks)
            told = self._explained(Recent(self._model, allowed), tasks, verdict, budget)
            return replace(told, sentence=f"{told.sentence}; {limit}")
        last = max(late.tasks[:2], key=lambda task: task.ret if task.must else -1)
        story = counters_and_lists.tell(self._history, late, last)
        if late.tasks[1].f != "read":
            return self._broken(REORDERED, story, last)
        count = next(lag.versions for lag in _lags(self.seen) if lag.read == late.tasks[1])
        how = f"{several(count, 'version')} behind, where {limit}"
        story = replace(story, sentence=f"{story.sentence}: {how}")
        return self._broken(
            Rule(Code.TOO_MANY_VERSIONS_BEHIND, "too far behind", f"a read was {how}"),
            story,
            late.tasks[1],
        )

    def _went_back(self, lag: Lag, budget: Budget) -> Anomaly:
        after = phrases.after(self._history, lag.read, lag.newest)
        words = f"{after}: the node went back to an older version"
        story = Explanation(
            WENT_BACK.code, (lag.newest, lag.read), (real_time(lag.newest.at, lag.read.at),), words
        )
        return self._broken(WENT_BACK, story, lag.read)

    def _explained(
        self, model: Model, tasks: Tasks, verdict: KeyVerdict, budget: Budget, earlier: str = ""
    ) -> Anomaly:
        return explain(self._history, model, self.name, tasks, verdict, budget, earlier)

    def _broken(self, rule: Rule, story: Explanation, wrong: Task) -> Anomaly:
        history = self._history
        at, *core = (phrases.call_at(history, task.at) for task in (wrong, *story.core))
        edges = indexed(history, story.edges)
        violation = Violation(rule, story.sentence, at, core, edges, kind=story.kind)
        return anomaly(history, violation, background(history))


def _chain(model: Model, tasks: Tasks, history: History) -> Chain | None:
    """The order of a key's versions where it is known."""
    if append_only.is_fit(model, tasks):
        chain = append_only.chain(model, tasks)
        return chain if isinstance(chain, Chain) else None
    return by_position(model, tasks, history)


# How far behind reads were, where the order of a key's versions is known.


class Lag(Struct, frozen=True):
    """A read that was so many `versions` behind. Of the operations that had returned before it was
    called, `first` was the first to show a newer version, and `newest` showed the newest."""

    read: Task
    versions: int
    first: Task
    newest: Task


def _seen(chain: Chain) -> list[Seen]:
    """The operations that were answered, by their returns."""
    reads = [(place, task) for place, tasks in chain.readers.items() for task in tasks]
    answered = (one for one in (*reads, *chain.writers.items()) if one[1].must)
    return sorted(answered, key=lambda one: one[1].ret)


def _lags(seen: Sequence[Seen]) -> Iterator[Lag]:
    """The reads among these that are behind another of them, by their returns."""
    tops = greatest_so_far(seen, lambda one: one[0])
    for place, read in (one for one in seen if one[1].f == "read"):
        over = bisect_left(seen, read.call, key=lambda one: one[1].ret)
        first = bisect_right(tops, place, key=lambda one: one[0])
        if first < over:
            top, newest = tops[over - 1]
            yield Lag(read, top - place, tops[first][1], newest)


def _first_back(seen: Sequence[Seen], history: History) -> Lag | None:
    """The first read that is behind an earlier read through the same node."""
    reads = (one for one in seen if one[1].f == "read")
    by_node = grouped(reads, lambda one: history.ops[history.partner[one[1].at]].node)
    lags = (lag for node, own in by_node.items() if node is not UNSET for lag in _lags(own))
    return min(lags, key=lambda lag: lag.read.ret, default=None)


def _counted(keys: Sequence[_Key], history: History) -> dict[str, Any]:
    lags = [lag for key in keys for lag in _lags(key.seen)]
    ops, partner = history.ops, history.partner
    times = (ops[lag.read.at].time - ops[partner[lag.first.at]].time for lag in lags)
    return {
        "keys_with_known_order": sum(key.chain is not None for key in keys),
        "reads": sum(task.f == "read" for key in keys for _, task in key.seen),
        "stale_reads": len(lags),
        "versions_behind": max((lag.versions for lag in lags), default=0),
        "ms_behind": round(max(times, default=0) / 1e6, 3),
    }


# A register's versions in the order that its system says: `position` in every answer.


def by_position(model: Model, tasks: Tasks, history: History) -> Chain | None:
    """The chain of a register with unique values, by the positions of its answers; a write without
    an answer stands where it was first seen. None where they do not say, or cannot be: the order
    is the system's word, and a reason to believe a history, not to disbelieve it."""
    if type(model) is not CasRegister:
        return None
    changes = {tag(t.written): t for t in tasks if t.f in ("write", "cas")}
    if len(changes) != sum(t.f in ("write", "cas") for t in tasks) or tag(None) in changes:
        return None
    own: dict[Any, int] = {}
    seen: dict[Any, int] = {}
    for task in tasks:
        if not task.must or (task.f == "refused" and task.result is UNKNOWN_RESULT):
            continue
        at = history.ops[history.partner[task.at]].position
        if type(at) is not int:
            return None
        if task.f in ("write", "cas"):
            own[tag(task.written)] = at
        else:
            value = tag(task.result)
            seen[value] = min(at, seen.get(value, at))
    seen.pop(tag(None), None)
    place = {**{v: (at, 1) for v, at in seen.items()}, **{v: (at, 0) for v, at in own.items()}}
    is_known = place.keys() <= changes.keys() and len(set(place.values())) == len(place)
    return _laid(tasks, changes, sorted(place, key=lambda v: place[v])) if is_known else None


def _laid(tasks: Tasks, changes: dict[Any, Task], order: list[Any]) -> Chain | None:
    """The chain of the values in this order, unless a compare-and-set is not next to what it
    compared with."""
    numbers = {value: number for number, value in enumerate([tag(None), *order])}
    for task in changes.values():
        number = numbers.get(tag(task.written))
        if task.f == "cas" and number and numbers.get(tag(task.value[0])) != number - 1:
            return None
    readers: dict[int, list[Task]] = {}
    for task in tasks:
        if task.must and task.f in ("read", "refused") and task.result is not UNKNOWN_RESULT:
            if task.f == "refused" and tag(task.value[0]) == tag(task.result):
                return None
            readers.setdefault(numbers[tag(task.result)], []).append(task)
    return Chain({numbers[value]: changes[value] for value in order}, readers)


# A model whose reads may see one of the last few states.


class Recent(Model):
    """Another model, of which a read may be answered from any of the last `versions` + 1 states.
    All other operations work on the newest."""

    def __init__(self, model: Model, versions: int) -> None:
        self._model, self._versions = model, versions
        self.fs = model.fs

    def initial(self) -> Any:
        """The one state before anything has happened."""
        return (self._model.initial(),)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The last states after an operation, the newest last."""
        if f == "read":
            fits = any(self._model.step(one, f, value, result) is not None for one in state)
            return state if fits else None
        after = self._model.step(state[-1], f, value, result)
        if after is None or self.kind(f, value, result) == OBSERVER:
            return state if after is not None else None
        return (*state, after)[-self._versions - 1 :]

    def kind(self, f: str, value: Any, result: Any) -> int:
        """No write is blind: what was there before can still be read."""
        is_plain = f in ("read", "refused")
        return OBSERVER if is_plain else UPDATE


def telling(model: Model, tasks: Tasks) -> list[Task]:
    """The tasks that can make a difference. A refused compare-and-set that does not say what it saw
    says nothing here. A write of a register that has no answer, and whose value nobody saw, may not
    have happened; that it did could only make reads staler."""
    useful = [t for t in tasks if not (t.f == "refused" and t.result is UNKNOWN_RESULT)]
    if type(model) is not CasRegister:
        return useful
    seen = {tag(t.result) for t in useful if t.must and t.f in ("read", "refused")}
    seen |= {tag(t.value[0]) for t in useful if t.f == "cas"}
    return [t for t in useful if t.must or tag(t.written) in seen]
