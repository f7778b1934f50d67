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
needed (checker.exact.append_only, with K as slack): a read at place p says that the change at p + K
+ 1 was not there at its call, and nothing else. A register's order is tried as the system tells it
(`position`); only where that does not do there is a search.

`monotone` asks in addition that reads through one node do not go back: of two of which the first
had returned before the second was called, the second sees no older version. It is judged where the
order is known. Result.data counts how far behind the reads were, where the order is known.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Sequence
from functools import partial
from itertools import accumulate
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.budget import DEFAULT_MEMORY_LIMIT
from weaklink.checker.calls import Unfit, greatest_so_far
from weaklink.checker.decide.decide import Deciding, KeyVerdict, decide, verdict_of
from weaklink.checker.decide.rounds import Rounds
from weaklink.checker.encode.encode import encode
from weaklink.checker.encode.tasks import FOREVER, Task, columns
from weaklink.checker.exact import append_only
from weaklink.checker.exact.append_only import Chain
from weaklink.checker.explain.core import Explanation, real_time
from weaklink.checker.explain.explain import anomaly_of, explain
from weaklink.checker.explain.words import counters_and_lists, phrases
from weaklink.checker.model import OBSERVER, UNKNOWN as UNKNOWN_RESULT, UPDATE, Model, tag
from weaklink.checker.models.kv import Kv
from weaklink.checker.models.register import CasRegister
from weaklink.checker.search.common import Meter, Progress
from weaklink.checker.violation import DRAWN, of_keys
from weaklink.harness.clock import Nanos, show
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Anomaly, Budget, Result
from weaklink.harness.fault_interval import background
from weaklink.harness.history import History

Tasks = Sequence[Task]
Explain = Callable[[Budget], Anomaly]  # tells what is wrong with a key; only a few are asked to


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
            return Result(UNKNOWN, str(error))
        each = zip(encoded.keys, encoded.tasks, stretched.tasks, strict=True)
        keys = [_Key(history, self._bounds, *one) for one in each]
        found: dict[int, Explain | None] = {}
        works = {place: key.decide for place, key in enumerate(keys)}
        rounds = Rounds(works, self._memory, found.__setitem__)
        rounds.run(budget)
        bad = {place: tell for place in sorted(found) if (tell := found[place])}
        decided = len(keys) - len(rounds.reached)
        data = {"keys": len(keys), "decided": decided, "invalid_keys": [keys[i].name for i in bad]}
        data |= _lags(keys, history)
        if bad:
            anomalies = tuple(tell(budget) for tell in [*bad.values()][:DRAWN])
            more = "" if len(bad) == 1 else f" (and {len(bad) - 1} more keys)"
            said = anomalies[0].headline + of_keys(anomalies[0].key, len(bad))
            return Result(INVALID, anomalies[0].sentence + more, data, anomalies, said)
        if rounds.reached:
            return Result(UNKNOWN, f"{rounds.stopped}: {decided} of {len(keys)} keys decided", data)
        return Result(VALID, None, data)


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

    def decide(self, meter: Meter, progress: Progress) -> Generator[None, None, Explain | None]:
        """Judge the key by each bound in turn, up to the first that it breaks."""
        verdict = yield from decide(self._model, self._stretched, meter)
        if not verdict.valid:
            return partial(self._too_old, verdict)
        if (allowed := self._bounds.versions) is not None:
            verdict = yield from self._decide_versions(allowed, meter)
            if not verdict.valid:
                return partial(self._too_many_versions, verdict, allowed)
        if self._bounds.monotone and self.chain and (back := first_back(self.chain, self._history)):
            return partial(self._went_back, *back)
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
        anomaly = self._explained(self._model, self._stretched, verdict, budget)
        if bound is None:
            return anomaly
        reads = {history.index(at) for at, op in enumerate(history) if op.f == "read"}
        label = f"had returned more than {show(bound)} before"
        edges = tuple(
            replace(e, label=label) if e.kind == "rt" and e.target in reads else e
            for e in anomaly.edges
        )
        sentence = f"{anomaly.sentence}; at most {show(bound)} behind is allowed"
        said = anomaly.headline
        if said.startswith("stale read"):
            said += f", more than {show(bound)} earlier"
        return replace(anomaly, sentence=sentence, edges=edges, headline=said)

    def _too_many_versions(self, verdict: KeyVerdict, allowed: int, budget: Budget) -> Anomaly:
        limit = f"{_versions(allowed)} {'is' if allowed == 1 else 'are'} allowed"
        late = append_only.ordered(self.chain, allowed) if self.chain else None
        if self.chain is None or late is None:
            tasks = telling(self._model, self._tasks)
            anomaly = self._explained(Recent(self._model, allowed), tasks, verdict, budget)
            return replace(anomaly, sentence=f"{anomaly.sentence}; {limit}")
        last = max(late.tasks[:2], key=lambda task: task.ret if task.must else -1)
        story = counters_and_lists.tell(self._history, late, last)
        if late.tasks[1].f != "read":
            return self._told(
                last, story, "writes took effect in another order than they were made"
            )
        count, _ = behind(self.chain, self._history)[late.tasks[1].at]
        how = f"{_versions(count)} behind, where {limit}"
        story = replace(story, sentence=f"{story.sentence}: {how}")
        return self._told(last, story, f"a read was {how}")

    def _went_back(self, first: Task, second: Task, budget: Budget) -> Anomaly:
        after, what = phrases.after(self._history, second, first), "went back to an older version"
        edges = (real_time(first.at, second.at),)
        story = Explanation((first, second), edges, f"{after}: the node {what}")
        return self._told(second, story, f"a node {what}")

    def _explained(
        self, model: Model, tasks: Tasks, verdict: KeyVerdict, budget: Budget
    ) -> Anomaly:
        faults = background(self._history)
        return explain(self._history, model, self.name, tasks, verdict, faults, budget)

    def _told(self, last: Task, story: Explanation, headline: str) -> Anomaly:
        faults = background(self._history)
        anomaly = anomaly_of(self._history, self.name, self._tasks, last, story, faults)
        return replace(anomaly, headline=headline)


def _lags(keys: Sequence[_Key], history: History) -> dict[str, Any]:
    chains = [key.chain for key in keys if key.chain]
    lags = [lag for chain in chains for lag in behind(chain, history).values()]
    return {
        "keys_with_known_order": len(chains),
        "reads": len(lags),
        "stale_reads": sum(versions > 0 for versions, _ in lags),
        "versions_behind": max((versions for versions, _ in lags), default=0),
        "ms_behind": round(max((time for _, time in lags), default=0) / 1e6, 3),
    }


def _chain(model: Model, tasks: Tasks, history: History) -> Chain | None:
    """The order of a key's versions where it is known."""
    if append_only.is_fit(model, tasks):
        chain = append_only.chain(model, tasks)
        return chain if isinstance(chain, Chain) else None
    return by_position(model, tasks, history)


def _versions(count: int) -> str:
    return f"{count} version{'' if count == 1 else 's'}"


# How far behind the reads of a key were, where the order of its versions is known.


def behind(chain: Chain, history: History) -> dict[int, tuple[int, Nanos]]:
    """By its line, the least that must be allowed for each read to be right: the newer versions
    that were certainly there when it was called, or the time since the first of them was."""
    rets, tops = _highest_seen(chain)
    ends = _ended(chain, history)
    return {
        read.at: (
            max(0, tops[bisect_left(rets, read.call)] - place),
            max(0, history.ops[read.at].time - ends[place + 1]),
        )
        for place, tasks in chain.readers.items()
        for read in tasks
        if read.f == "read"
    }


def _tasks(chain: Chain) -> list[tuple[int, Task]]:
    reads = [(p, t) for p, tasks in chain.readers.items() for t in tasks]
    return [*reads, *chain.writers.items()]


def _highest_seen(chain: Chain) -> tuple[list[int], list[int]]:
    """Ranks of returns, and the highest place that had been seen before each of them and after the
    last."""
    done = sorted((t.ret, place) for place, t in _tasks(chain) if t.must)
    return [ret for ret, _ in done], [0, *accumulate((place for _, place in done), max)]


def _ended(chain: Chain, history: History) -> list[Nanos]:
    """For each place the time at which something there or above had first returned."""
    top = max((place for place, _ in _tasks(chain)), default=0)
    times: list[Nanos] = [FOREVER] * (top + 2)
    for place, task in _tasks(chain):
        if task.must:
            times[place] = min(times[place], history.ops[history.partner[task.at]].time)
    return list(accumulate(reversed(times), min))[::-1]


# Reads through one node that go back to an older version.


def first_back(chain: Chain, history: History) -> tuple[Task, Task] | None:
    """Two reads answered by one node, the first returned before the second was called, of which
    the second saw an older version; those whose second returned first. None where there are none.
    """
    by_node: dict[Any, list[tuple[int, Task]]] = {}
    for place, task in _tasks(chain):
        if task.f == "read" and (node := history.ops[history.partner[task.at]].node) is not UNSET:
            by_node.setdefault(node, []).append((place, task))
    pairs = []
    for reads in by_node.values():
        reads.sort(key=lambda read: read[1].ret)
        newest = greatest_so_far(reads, lambda read: read[0])
        for place, read in reads:
            over = bisect_left(reads, read.call, key=lambda read: read[1].ret)
            if over and newest[over - 1][0] > place:
                pairs.append((newest[over - 1][1], read))
    return min(pairs, key=lambda pair: pair[1].ret, default=None)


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
