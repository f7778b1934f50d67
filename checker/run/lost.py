"""The checker `lost`: counts acknowledged elements of a set that are missing, or there twice."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.calls import answered, calls_of, name_of
from weaklink.checker.violation import Rule, Violation, edge, result_of
from weaklink.harness import wording
from weaklink.harness.clock import Nanos, show
from weaklink.harness.contracts.checker import UNKNOWN, Budget, Result
from weaklink.harness.history import Call, History


class Key(Struct):
    """What is known of one set, `name` in words: elements by what came of their add (those that
    were acknowledged with that call), and the last read through each node ("": nobody knows through
    which) with what it saw; and the first read that had an element more than once."""

    name: str
    acknowledged: dict[Any, Call]
    refused: set[Any]
    asked: set[Any]
    seen: dict[str, tuple[Call, set[Any]]]
    twice: dict[Any, Call]


class Lost:
    """The checker `lost`: Jepsen's set test, counted. Nothing is ever removed, so an element that
    was acknowledged must be in every read that was asked for after all adds were over: of each node
    the last such read counts, and a node that lacks an element has lost it, whatever others have.
    Each was added once, and no read may have it more often, unless `duplicates` are allowed.

    `data`: elements that were acknowledged, lost (missing in every last read), missing at some
    nodes only (`missing`, by node), found again though their outcome was not known (`recovered`),
    seen though refused or never asked for (`unexpected`), and seen more than once in a read
    (`duplicated`), over all keys.
    """

    name = "lost"

    def __init__(self, *, duplicates: bool = False) -> None:
        self._duplicates = duplicates

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid where an element is lost, missing at a node, unexpected, or there twice; unknown
        where nobody read at the end."""
        keys = _keys(history.calls)
        lost, strange, twice = _Elements(), _Elements(), _Elements()
        missing: dict[str, _Elements] = {}
        acknowledged = recovered = 0
        for key in keys:
            if not key.seen:
                return Result(UNKNOWN, f"set {key.name} was not read after all adds were over")
            somewhere = set().union(*(seen for _, seen in key.seen.values()))
            for element, added in key.acknowledged.items():
                lacking = [node for node, (_, seen) in key.seen.items() if element not in seen]
                calls = [added, *(key.seen[node][0] for node in lacking)]
                if len(lacking) == len(key.seen):
                    lost.add(key.name, element, calls)
                    continue
                for node in lacking:
                    missing.setdefault(node or "a node", _Elements()).add(key.name, element, calls)
            for element in sorted((somewhere - key.asked) | (somewhere & key.refused), key=repr):
                strange.add(key.name, element)
            for element in key.twice:
                twice.add(key.name, element)
            acknowledged += len(key.acknowledged)
            recovered += len((somewhere & key.asked) - set(key.acknowledged) - key.refused)
        data: dict[str, Any] = {
            "acknowledged": acknowledged,
            "lost": len(lost),
            "missing": {node: len(some) for node, some in sorted(missing.items())},
            "recovered": recovered,
            "unexpected": len(strange),
            "duplicated": len(twice),
        }
        gone = {"lost": lost} if lost else {}
        gone |= {f"missing at {node}": some for node, some in sorted(missing.items())}
        causes, shown = [], list[Violation]()
        for how, some in gone.items():
            count = f"{len(some):,} of {acknowledged:,} acknowledged elements"
            causes.append(f"{count} are {how}: {some}")
            shown.append(_gone(count, how, *some.first))
        if strange:
            causes.append(f"elements that nobody had added: {strange}")
            said = f"the set holds {strange}, which nobody had added successfully"
            shown.append(Violation(Rule("unexpected element", said), causes[-1]))
        if twice and not self._duplicates:
            are = "element is" if len(twice) == 1 else "elements are"
            said = f"{len(twice):,} {are} there more than once"
            causes.append(f"{said}: {twice}")
            shown.append(_twice(said, keys))
        lacks = None if acknowledged else "nothing was added"
        return result_of(
            history, shown[:1] if gone else shown, data, lacks, cause="; ".join(causes)
        )


def _gone(count: str, how: str, added: Call, *reads: Call) -> Violation:
    """The first element that was acknowledged, and is in none of these last reads."""
    element = wording.value(added.invoke.value)
    rule = Rule(f"{element} is missing", f"{count} {how}")
    edges = [edge(added, read, "rt", rule.name) for read in reads]
    words = f"{count} are {how}: {element} was the first"
    return Violation(rule, words, reads[0], [added, *reads[1:]], edges, lost=added)


def _twice(headline: str, keys: Sequence[Key]) -> Violation:
    """The first read that had an element more than once."""
    reads = [(read, element, key) for key in keys for element, read in key.twice.items()]
    read, element, key = min(reads, key=lambda one: one[0].invoke.index)
    text = wording.value(element)
    rule = Rule(f"{text} is there twice", headline)
    added = [key.acknowledged[element]] if element in key.acknowledged else []
    edges = [edge(add, read, "seen", rule.name) for add in added]
    words = f"{text} was added once, and is there more than once"
    return Violation(rule, words, read, added, edges)


class _Elements:
    """Elements of sets: how many, which were the first, and since when. `first` is the add that was
    acknowledged first, and the reads without its element."""

    def __init__(self) -> None:
        self._elements: list[tuple[Nanos, str, str]] = []
        self.first: Sequence[Call] = ()

    def add(self, key: str, element: Any, calls: Sequence[Call] = ()) -> None:
        """Count an element; of a missing one, `calls` are its add and the reads without it."""
        time = calls[0].end if calls else -1
        if calls and (not self.first or time < self.first[0].end):
            self.first = calls
        self._elements.append((time, key, wording.value(element)))

    def __len__(self) -> int:
        return len(self._elements)

    def __str__(self) -> str:
        first = sorted(self._elements, key=lambda one: one[0])
        since, key, _ = first[0]
        one_set = all(name == key for _, name, _ in first)
        listed = wording.few(
            [text if one_set else f"{text} of set {name}" for _, name, text in first]
        )
        return listed if since < 0 else f"{listed}, acknowledged from {show(since)} on"


def _keys(calls: Sequence[Call]) -> list[Key]:
    adds = calls_of(calls, "add")
    over = max((call.end for call in adds), default=0)
    keys: dict[Hashable, Key] = {}
    for call in adds:
        key = keys.setdefault(name_of(call.invoke.key), Key(_name(call), {}, set(), set(), {}, {}))
        key.asked.add(call.invoke.value)
        if call.is_ok:
            key.acknowledged[call.invoke.value] = call
        elif call.is_failed:
            key.refused.add(call.invoke.value)
    for call in answered(calls, "elements"):
        done, name = call.last, name_of(call.invoke.key)
        if name not in keys:
            continue
        seen = set(done.value or ())
        if len(seen) < len(done.value or ()):
            for element, times in Counter(done.value).items():
                if times > 1:
                    keys[name].twice.setdefault(element, call)
        if call.invoke.time > over:
            node = done.node if done.node is not UNSET else call.invoke.node
            keys[name].seen["" if node is UNSET else str(node)] = call, seen
    return list(keys.values())


def _name(call: Call) -> str:
    return "" if call.invoke.key is UNSET else str(call.invoke.key)
