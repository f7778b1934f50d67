"""Jepsen's checkers of sets: `set` judges the last read, and `set-full` every read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Sequence
from math import floor
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.intervals import runs
from weaklink.checker.base.op_queries import answered, by_end, calls_of, grouped, when_called
from weaklink.checker.base.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.workloads.independent import (
    KeyByKey,
    OfKey,
    element,
    elements,
    in_order,
    shown,
)
from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.formats import edn
from weaklink.harness.history.history import Call, History

POINTS = (0, 0.5, 0.95, 0.99, 1)  # of a distribution of latencies
WORST = 8  # stale elements that are told with their operations


class LastRead(KeyByKey):
    """The workload `set`: `add` an element; a last `read`, answered all of them.

    Invalid where the last read lacks what had been acknowledged before it was called, or has what
    nobody tried to add; unknown where nobody read.
    """

    name = "set"
    fs = ("add", "read")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` has each kind of elements as a count, and as intervals in the way of Jepsen."""
        adds = {element(call.invoke.value) for call in calls if call.invoke.f == "add"}
        acked = {element(call.invoke.value): call for call in answered(calls, "add")}
        reads = answered(calls, "read")
        data: dict[str, Any] = {"attempt-count": len(adds), "acknowledged-count": len(acked)}
        if not reads:
            return OfKey(data, lacks=Code.NO_FINAL_READ.finding("the set was never read"))
        last = max(reads, key=lambda call: call.end)
        seen = set(elements(last))
        lost = [e for e, add in acked.items() if e not in seen and _is_over(add, last)]
        kinds = {
            "ok": seen & adds,
            "lost": lost,
            "unexpected": seen - adds,
            "recovered": (seen & adds) - acked.keys(),
        }
        data |= {f"{name}-count": len(some) for name, some in kinds.items()}
        data |= {name: intervals(some) for name, some in kinds.items()}
        if lost:
            said = f"{len(lost):,} of {len(acked):,} acknowledged elements lost"
            rule, add = Rule(Code.ELEMENT_LOST, "lost element", said), acked[lost[0]]
            return OfKey(data, replace(_absent(rule, last, lost, add), lost=add))
        if kinds["unexpected"]:
            text = f"{who(last)} read what nobody had tried to add: {_few(kinds['unexpected'])}"
            said = f"the set holds {_few(kinds['unexpected'])}, which nobody had added"
            return OfKey(
                data,
                Violation(Rule(Code.ELEMENT_UNEXPECTED, "unexpected element", said), text, last),
            )
        return OfKey(data)


def _is_over(call: Call, other: Call) -> bool:
    """Whether a call had returned when the other was made."""
    if call.invoke.process == other.invoke.process:
        return call.invoke.index < other.invoke.index
    return call.end < other.invoke.time


def intervals(values: Collection[Any]) -> str:
    """Elements as Jepsen writes them.

    >>> intervals({1, 2, 3, 5}), intervals({"b", "a"}), intervals([])
    ('#{1..3 5}', '#{"a" "b"}', '#{}')
    """
    values = in_order(values)
    if not all(type(value) is int for value in values):
        return f"#{{{' '.join(map(edn.show, values))}}}"
    texts = [f"{first}..{last}" if last > first else str(first) for first, last in runs(values)]
    return f"#{{{' '.join(texts)}}}"


class EveryRead(KeyByKey):
    """The workload `set-full`: `add` an element; `read` at any time, answered all of them.

    An element is known from when its add or a read with it returned. It is lost where the latest
    read without it was called after that, and after every read with it; stale where such a read was
    followed by one with it. Invalid where an element is lost, or is twice in a read; with
    `linearizable` also where one is stale. Unknown where none is there to stay.
    """

    name = "set-full"
    fs = ("add", "read")

    def __init__(self, linearizable: Any = False) -> None:
        if linearizable not in (True, False, "linearizable"):
            raise ValueError(f"expected linearizable, not {linearizable!r}")
        self._linearizable = bool(linearizable)

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data`: elements that are stable, lost, stale, or never read, with latencies in ms."""
        attempted = _elements(calls)
        by_outcome: dict[str, list[Element]] = {"stable": [], "lost": [], "never-read": []}
        for one in attempted:
            by_outcome[one.outcome].append(one)
        stable, lost = by_outcome["stable"], by_outcome["lost"]
        stale = [one for one in stable if one.is_missed]
        repeated = _repeated(calls)
        data: dict[str, Any] = {"attempt-count": len(attempted)}
        for name, some in (by_outcome | {"stale": stale}).items():
            data[f"{name}-count"] = len(some)
            if name != "stable":
                data[name] = in_order(one.value for one in some)
        data["duplicated-count"] = len(repeated)
        data["duplicated"] = {str(value): times for value, times in repeated.items()}
        stale.sort(key=lambda one: -one.latency)
        data["worst-stale"] = [_shown(one) for one in stale[:WORST]]
        if history.timed:
            data |= {"stable-latencies": _quantiles(stable), "lost-latencies": _quantiles(lost)}
        if lost or (stale and self._linearizable):
            return OfKey(data, _missed(lost or stale, attempted))
        if repeated:
            return OfKey(data, _twice(calls, repeated))
        lacks = Code.NO_FINAL_READ.finding("no read shows what was added")
        return OfKey(data, lacks=None if stable else lacks)


class Element(Struct, frozen=True):
    """What became of one element: the first call that showed it to be there (`known`), and the last
    reads with and without it, by when they were called."""

    value: Any
    known: Call | None
    present: Call | None
    absent: Call | None

    @property
    def outcome(self) -> str:
        """Stable, lost or never-read. Reads that were called before it was known tell nothing."""
        if self.present is None:
            return "lost" if self.is_missed else "never-read"
        is_last = self.absent is None or when_called(self.absent) < when_called(self.present)
        return "stable" if is_last or not self.is_missed else "lost"

    @property
    def is_missed(self) -> bool:
        """Whether a read lacks it that was called after it was known."""
        return bool(self.known and self.absent and self.known.end < self.absent.invoke.time)

    @property
    def latency(self) -> int:
        """How long after it was known it went on to be absent; or, if it is lost, to be present.
        In ms."""
        last = self.present if self.outcome == "lost" else self.absent
        if last is None or self.known is None:
            return 0
        return max(0, last.invoke.time + 1 - self.known.end) // MS


def _elements(calls: Sequence[Call]) -> list[Element]:
    """All elements that somebody tried to add."""
    added = grouped((add.invoke.value for add in calls_of(calls, "add")), element)
    reads = answered(calls, "read")
    known = _first_with(by_end([*answered(calls, "add"), *reads]))
    reads.sort(key=when_called, reverse=True)
    present, absent, always = _first_with(reads), dict[Hashable, Call](), set(added)
    for read in reads:
        missing = always.difference(elements(read))
        absent |= dict.fromkeys(missing, read)
        always -= missing
    return [Element(added[e][0], known.get(e), present.get(e), absent.get(e)) for e in added]


def _first_with(calls: Iterable[Call]) -> dict[Hashable, Call]:
    """For each element, the first of these calls that added or read it."""
    first: dict[Hashable, Call] = {}
    for call in calls:
        shows = elements(call) if call.invoke.f == "read" else [element(call.invoke.value)]
        first |= dict.fromkeys(set(shows).difference(first), call)
    return first


def _repeated(calls: Sequence[Call]) -> Counter[Hashable]:
    """Elements that some read has more than once, with the most times."""
    most = Counter[Hashable]()
    for values in map(elements, answered(calls, "read")):
        if len(values) > len(set(values)):
            most |= Counter({value: n for value, n in Counter(values).items() if n > 1})
    return most


def _quantiles(some: Iterable[Element]) -> dict[str, int]:
    latencies = sorted(one.latency for one in some)
    top = len(latencies) - 1
    return {str(p): latencies[min(top, floor(len(latencies) * p))] for p in POINTS if latencies}


def _shown(one: Element) -> dict[str, Any]:
    assert one.known is not None and one.absent is not None
    return {
        "element": one.value,
        "outcome": one.outcome,
        "stable-latency": one.latency,
        "known": shown(one.known.last),
        "last-absent": shown(one.absent.invoke),
    }


def _missed(some: Sequence[Element], attempted: Sequence[Element]) -> Violation:
    """The first of these elements, which are all lost or all stale."""
    one, is_lost = some[0], some[0].outcome == "lost"
    assert one.known is not None and one.absent is not None
    what = "lost" if is_lost else "missing from a read after they had been added"
    name = "lost element" if is_lost else "stale element"
    code = Code.ELEMENT_LOST if is_lost else Code.ELEMENT_STALE
    rule = Rule(code, name, f"{len(some):,} of {len(attempted):,} elements {what}")
    wrong = _absent(rule, one.absent, [each.value for each in some], one.known)
    if others := set(elements(one.absent)) - {element(each.value) for each in attempted}:
        words = f"{wrong.words}; it read {_few(others)}, which nobody had added"
        wrong = replace(wrong, words=words)
    return replace(wrong, core=(one.known, one.present)) if is_lost and one.present else wrong


def _absent(rule: Rule, read: Call, values: Sequence[Any], known: Call) -> Violation:
    """A read that lacks the first of these values, which was `known` before."""
    value = formatting.value(values[0])
    saw = "had read it" if known.invoke.f == "read" else "had added it"
    text = f"{who(read)} did not read {value}, though {who(known)} {saw} before"
    text += in_all(len(values), f"{rule.name}s: {_few(values)}")
    edges = (edge(known, read, "rt"), edge(read, known, "unseen", f"{value} is missing"))
    return Violation(rule, text, read, (known,), edges, fields={"count": len(values)})


def _twice(calls: Sequence[Call], repeated: Collection[Hashable]) -> Violation:
    value = next(iter(repeated))
    read = next(r for r in answered(calls, "read") if Counter(elements(r))[value] > 1)
    text = f"{who(read)} read {formatting.value(value)} more than once"
    said = f"a read returned {_few(repeated)} more than once"
    more = in_all(len(repeated), "such elements")
    return Violation(Rule(Code.ELEMENT_DUPLICATED, "duplicate", said), text + more, read)


def _few(values: Iterable[Any]) -> str:
    return formatting.few(map(formatting.value, in_order(values)))
