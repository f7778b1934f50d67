"""The checker `lost-writes`: count acknowledged set elements that are missing or duplicated."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import answered, by_key, calls_of, grouped, name_of
from weaklink.checker.base.violation import Rule, Violation, edge, result_of
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History


class _Element(Struct, frozen=True):
    """An element of the set `key` that is wrong, with the add that was acknowledged and the reads
    that show it. `since` is when a missing one was acknowledged."""

    key: str
    value: Any
    added: Call | None = None
    reads: Sequence[Call] = ()
    since: Nanos = -1


class Lost:
    """The checker `lost-writes`: Jepsen's set test, counted. Nothing is ever removed, so an element
    that was acknowledged must be in every read that was asked for after all adds were over: of each
    node the last such read counts, and a node that lacks an element has lost it, whatever others
    have. Each was added once, and no read may have it more often, unless `duplicates` are allowed.

    `data`: elements that were acknowledged, lost (missing in every last read), missing at some
    nodes only (`missing`, by node), found again though their outcome was not known (`recovered`),
    seen though refused or never asked for (`unexpected`), and seen more than once in a read
    (`duplicated`), over all keys.
    """

    name = "lost-writes"

    def __init__(self, *, duplicates: bool = False) -> None:
        self._duplicates = duplicates

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid where an element is lost, missing at a node, unexpected, or there twice; unknown
        where nobody read at the end."""
        adds = calls_of(history.calls, "add")
        over = max((call.end for call in adds), default=0)
        reads = grouped(answered(history.calls, "elements"), lambda call: name_of(call.invoke.key))
        lost, strange, twice = list[_Element](), list[_Element](), list[_Element]()
        missing: dict[str, list[_Element]] = {}
        acknowledged = recovered = 0
        for asked in by_key(adds):
            key = asked[0].invoke.key
            name, its_reads = "" if key is UNSET else str(key), reads.get(name_of(key), [])
            last = {read.served_by: read for read in its_reads if read.invoke.time > over}
            if not last:
                message = f"set {name} was not read after all adds were over"
                return Result.unknown(Code.NO_FINAL_READ.finding(message, key=name))
            seen = {node: set(read.result or ()) for node, read in last.items()}
            added = {call.invoke.value: call for call in asked if call.is_ok}
            for value, add in added.items():
                lacking = [node for node in seen if value not in seen[node]]
                gone = _Element(name, value, add, [last[node] for node in lacking], add.end)
                if len(lacking) == len(seen):
                    lost.append(gone)
                    continue
                for node in lacking:
                    missing.setdefault(node or "a node", []).append(gone)
            somewhere = set().union(*seen.values())
            possible = {call.invoke.value for call in asked if not call.is_failed}
            strange += [_Element(name, value) for value in sorted(somewhere - possible, key=repr)]
            twice += [_Element(name, v, added.get(v), [read]) for v, read in _repeated(its_reads)]
            acknowledged += len(added)
            recovered += len((somewhere & possible) - added.keys())
        data: dict[str, Any] = {
            "acknowledged": acknowledged,
            "lost": len(lost),
            "missing": {node: len(some) for node, some in sorted(missing.items())},
            "recovered": recovered,
            "unexpected": len(strange),
            "duplicated": len(twice),
        }
        absent = {"lost": lost} if lost else {}
        absent |= {f"missing at {node}": some for node, some in sorted(missing.items())}
        causes, shown = [], list[Violation]()
        for how, some in absent.items():
            count = f"{len(some):,} of {acknowledged:,} acknowledged elements"
            causes.append(f"{count} are {how}: {_listed(some)}")
            code = Code.ELEMENT_LOST if some is lost else Code.ELEMENT_MISSING_ON_NODE
            violation = _gone(code, count, how, min(some, key=lambda one: one.since))
            fields = {"count": len(some), "acknowledged": acknowledged}
            shown.append(replace(violation, fields=fields))
        if strange:
            causes.append(f"elements that nobody had added: {_listed(strange)}")
            said = f"the set holds {_listed(strange)}, which nobody had added successfully"
            shown.append(
                Violation(Rule(Code.ELEMENT_UNEXPECTED, "unexpected element", said), causes[-1])
            )
        if twice and not self._duplicates:
            are = "element is" if len(twice) == 1 else "elements are"
            said = f"{len(twice):,} {are} there more than once"
            causes.append(f"{said}: {_listed(twice)}")
            shown.append(_twice(said, min(twice, key=lambda one: one.reads[0].invoke.index)))
        no_adds = Code.NO_SUCCESSFUL_OPERATIONS.finding("nothing was added", operation="add")
        lacks = None if acknowledged else no_adds
        shown = shown[:1] if absent else shown
        return result_of(history, shown, data, lacks, cause="; ".join(causes))


def _repeated(reads: Sequence[Call]) -> Iterable[tuple[Any, Call]]:
    """Each element that a read had more than once, with the first such read."""
    first: dict[Any, Call] = {}
    for read in reads:
        if read.result and len(set(read.result)) < len(read.result):
            first |= {v: read for v, n in Counter(read.result).items() if n > 1 and v not in first}
    return first.items()


def _gone(code: Code, count: str, how: str, first: _Element) -> Violation:
    """An element that was acknowledged, and is in none of some last reads."""
    added, text = first.added, formatting.value(first.value)
    assert added is not None
    rule = Rule(code, f"{text} is missing", f"{count} {how}")
    edges = [edge(added, read, "rt", rule.name) for read in first.reads]
    words = f"{count} are {how}: {text} was the first"
    return Violation(rule, words, first.reads[0], [added, *first.reads[1:]], edges, lost=added)


def _twice(headline: str, first: _Element) -> Violation:
    """A read that had an element more than once."""
    text, (read,) = formatting.value(first.value), first.reads
    rule = Rule(Code.ELEMENT_DUPLICATED, f"{text} is there twice", headline)
    added = [first.added] if first.added else []
    edges = [edge(add, read, "seen", rule.name) for add in added]
    words = f"{text} was added once, and is there more than once"
    return Violation(rule, words, read, added, edges)


def _listed(elements: Sequence[_Element]) -> str:
    """The first few, and since when they were acknowledged."""
    ordered = sorted(elements, key=lambda one: one.since)
    since, has_sets = ordered[0].since, len({one.key for one in ordered}) > 1
    text = formatting.few(
        formatting.value(e.value) + f" of set {e.key}" * has_sets for e in ordered
    )
    return text if since < 0 else f"{text}, acknowledged from {show(since)} on"
