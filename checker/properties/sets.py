"""Jepsen's set checkers: `set` checks the final read, and `set-full` checks every read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Sequence
from math import floor
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.intervals import consecutive_ranges
from weaklink.checker.base.op_queries import (
    filter_calls,
    group_by,
    invocation_order,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import (
    Violation,
    describe_unexpected_element,
    format_process,
    make_missed_element_cycle,
    name_calls,
    total_suffix,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.properties.per_key_base import (
    IndependentChecker,
    KeyResult,
    read_elements,
    serialize_op,
    sort_values,
)
from weaklink.harness.base.durations import MS
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key
from weaklink.harness.importers import edn

LATENCY_QUANTILES = (0, 0.5, 0.95, 0.99, 1)
MAX_STALE_EXAMPLES = 8  # Stale elements that are reported with their operations.


class SetChecker(IndependentChecker):
    """Checks the `set` workload.

    `add` takes an element, and a final `read` returns all elements. That read must contain every
    element that was acknowledged before it was invoked, and none that no client tried to add. The
    verdict is unknown if there is no read.
    """

    name = "set"
    operations = ("add", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that the last read of a set has every acknowledged element, and no unknown one.

        The result's `data` lists and counts the ok, lost, unexpected and recovered elements.
        """
        adds = {value_key(call.invoke.value) for call in calls if call.invoke.f == "add"}
        acked = {value_key(call.invoke.value): call for call in ok_calls(calls, "add")}
        reads = ok_calls(calls, "read")
        data: dict[str, Any] = {"attempt-count": len(adds), "acknowledged-count": len(acked)}
        if not reads:
            return KeyResult(
                data, unknown_reason=FindingCode.NO_FINAL_READ.finding("the set was never read")
            )

        final_read = max(reads, key=lambda call: call.end_time)
        seen = set(read_elements(final_read))
        lost = [
            element
            for element, add in acked.items()
            if element not in seen and _precedes(add, final_read)
        ]
        kinds = {
            "ok": seen & adds,
            "lost": lost,
            "unexpected": seen - adds,
            "recovered": (seen & adds) - acked.keys(),
        }
        data |= {f"{name}-count": len(items) for name, items in kinds.items()}
        data |= {name: format_interval_set(items) for name, items in kinds.items()}

        if lost:
            headline = f"{len(lost):,} of {len(acked):,} acknowledged elements lost"
            rule = FindingCode.ELEMENT_LOST.rule.reword(headline=headline)
            add = acked[lost[0]]
            return KeyResult(
                data, replace(_explain_absent_value(rule, final_read, lost, add), lost_write=add)
            )
        if kinds["unexpected"]:
            message = (
                f"{format_process(final_read)} read elements that no client had tried to add: "
                f"{_format_values(kinds['unexpected'])}"
            )
            headline = (
                f"the set holds {_format_values(kinds['unexpected'])}, which no client had added"
            )
            rule = FindingCode.ELEMENT_UNEXPECTED.rule.reword(headline=headline)
            example = formatting.format_value(sort_values(kinds["unexpected"])[0])
            note = describe_unexpected_element(final_read, example)
            return KeyResult(data, Violation(rule, message, final_read, notes=[note]))
        return KeyResult(data)


def _precedes(call: Call, other: Call) -> bool:
    """Return whether `call` completed before `other` was invoked."""
    if call.invoke.process == other.invoke.process:
        return call.invoke.index < other.invoke.index
    return call.end_time < other.invoke.time


def format_interval_set(values: Collection[Any]) -> str:
    """Format a set in Jepsen's notation, with ranges for consecutive integers.

    >>> format_interval_set({1, 2, 3, 5}), format_interval_set({"b", "a"}), format_interval_set([])
    ('#{1..3 5}', '#{"a" "b"}', '#{}')
    """
    values = sort_values(values)
    if not all(type(value) is int for value in values):
        return f"#{{{' '.join(map(edn.format_edn, values))}}}"
    texts = [
        f"{first}..{last}" if last > first else str(first)
        for first, last in consecutive_ranges(values)
    ]
    return f"#{{{' '.join(texts)}}}"


class SetFullChecker(IndependentChecker):
    """Checks the `set-full` workload.

    `add` takes an element, and `read` returns all elements at any time. An element is *known* once
    its add, or a read that contains it, has completed. It is *lost* if the last read without it was
    invoked after it was known and after every read with it. It is *stale* if a read missed it after
    it was known, but a later read contains it.

    The history is invalid if an element is lost or appears twice in a read, or if one is stale and
    `linearizable` is set. The verdict is unknown if no element is stable.

    The string "linearizable", as in `set-full:linearizable`, is accepted for True.
    """

    name = "set-full"
    operations = ("add", "read")

    def __init__(self, linearizable: Any = False) -> None:
        if linearizable not in (True, False, "linearizable"):
            raise ValueError(f"expected linearizable, not {linearizable!r}")
        self._linearizable = bool(linearizable)

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check every read of a set for lost, stale and duplicated elements.

        The result's `data` classifies each element as stable, lost, stale or never read, with
        latencies in milliseconds.
        """
        attempted = _track_elements(calls)
        by_outcome: dict[str, list[SetElementHistory]] = {
            "stable": [],
            "lost": [],
            "never-read": [],
        }
        for element in attempted:
            by_outcome[element.outcome].append(element)
        stable = by_outcome["stable"]
        lost = by_outcome["lost"]
        stale = [element for element in stable if element.is_missed]
        duplicates = _find_duplicates(calls)

        data: dict[str, Any] = {"attempt-count": len(attempted)}
        for name, elements in (by_outcome | {"stale": stale}).items():
            data[f"{name}-count"] = len(elements)
            if name != "stable":
                data[name] = sort_values(element.value for element in elements)
        data["duplicated-count"] = len(duplicates)
        data["duplicated"] = {str(value): count for value, count in duplicates.items()}
        stale.sort(key=lambda element: -element.latency_ms)
        data["worst-stale"] = [
            _serialize_stale_element(element) for element in stale[:MAX_STALE_EXAMPLES]
        ]
        if history.is_timed:
            data |= {
                "stable-latencies": _latency_quantiles(stable),
                "lost-latencies": _latency_quantiles(lost),
            }

        if lost or (stale and self._linearizable):
            return KeyResult(data, _explain_missed_elements(lost or stale, attempted))
        if duplicates:
            return KeyResult(data, _explain_duplicate(calls, duplicates))
        never_read = FindingCode.NO_FINAL_READ.finding("no read returned any of the added elements")
        return KeyResult(data, unknown_reason=None if stable else never_read)


class SetElementHistory(Struct, frozen=True):
    """The calls that determine the outcome of one set element.

    Attributes:
        first_known: The first call to complete that added or read the element.
        last_present: The last read, by invocation, that contains it.
        last_absent: The last read, by invocation, that lacks it.
    """

    value: Any
    first_known: Call | None
    last_present: Call | None
    last_absent: Call | None

    @property
    def outcome(self) -> str:
        """The element's fate: "stable" (it stayed in the set), "lost" or "never-read".

        A read may legitimately lack the element if it began before any add or read of the element
        completed.
        """
        if self.last_present is None:
            return "lost" if self.is_missed else "never-read"
        is_last = self.last_absent is None or invocation_order(self.last_absent) < invocation_order(
            self.last_present
        )
        return "stable" if is_last or not self.is_missed else "lost"

    @property
    def is_missed(self) -> bool:
        """Whether a read lacks the element, although an add or read of it had completed earlier."""
        return bool(
            self.first_known
            and self.last_absent
            and self.first_known.end_time < self.last_absent.invoke.time
        )

    @property
    def latency_ms(self) -> int:
        """The milliseconds until the element became permanently visible, or was lost.

        The interval starts when an add or a read of the element first completed. For a lost
        element, the interval ends at the last read that contains the element. For any other
        element, it ends at the last read that lacks the element.
        """
        last = self.last_present if self.outcome == "lost" else self.last_absent
        if last is None or self.first_known is None:
            return 0
        return max(0, last.invoke.time + 1 - self.first_known.end_time) // MS


def _track_elements(calls: Sequence[Call]) -> list[SetElementHistory]:
    """Return the history of each element that a client tried to add."""
    added = group_by((add.invoke.value for add in filter_calls(calls, "add")), value_key)
    reads = ok_calls(calls, "read")
    known = _first_call_by_element(sort_by_completion([*ok_calls(calls, "add"), *reads]))
    reads.sort(key=invocation_order, reverse=True)
    present = _first_call_by_element(reads)
    absent = dict[Hashable, Call]()
    in_every_read = set(added)
    for read in reads:
        missing = in_every_read.difference(read_elements(read))
        absent |= dict.fromkeys(missing, read)
        in_every_read -= missing
    return [
        SetElementHistory(
            added[element][0], known.get(element), present.get(element), absent.get(element)
        )
        for element in added
    ]


def _first_call_by_element(calls: Iterable[Call]) -> dict[Hashable, Call]:
    """Map each element to the first of `calls` that added or read it."""
    first: dict[Hashable, Call] = {}
    for call in calls:
        values = read_elements(call) if call.invoke.f == "read" else [value_key(call.invoke.value)]
        first |= dict.fromkeys(set(values).difference(first), call)
    return first


def _find_duplicates(calls: Sequence[Call]) -> Counter[Hashable]:
    """Return the elements that a read returned more than once, with their highest counts."""
    max_counts = Counter[Hashable]()
    for values in map(read_elements, ok_calls(calls, "read")):
        if len(values) > len(set(values)):
            max_counts |= Counter({value: n for value, n in Counter(values).items() if n > 1})
    return max_counts


def _latency_quantiles(items: Iterable[SetElementHistory]) -> dict[str, int]:
    """Map each of `LATENCY_QUANTILES`, as a string, to that quantile of the latencies in ms."""
    latencies = sorted(item.latency_ms for item in items)
    top = len(latencies) - 1
    return {
        str(p): latencies[min(top, floor(len(latencies) * p))]
        for p in LATENCY_QUANTILES
        if latencies
    }


def _serialize_stale_element(item: SetElementHistory) -> dict[str, Any]:
    """Return a JSON-compatible summary of a set element that a read missed for a time."""
    assert item.first_known is not None and item.last_absent is not None
    return {
        "element": item.value,
        "outcome": item.outcome,
        "stable-latency": item.latency_ms,
        "known": serialize_op(item.first_known.last_op),
        "last-absent": serialize_op(item.last_absent.invoke),
    }


def _explain_missed_elements(
    items: Sequence[SetElementHistory], attempted: Sequence[SetElementHistory]
) -> Violation:
    """Build one violation for all the set elements in `items`, which reads missed.

    The items are either all lost (gone for good) or all stale (missing for a while). The message
    uses the first item as its example. `attempted` has every element that a client tried to add.
    """
    item = items[0]
    is_lost = items[0].outcome == "lost"
    assert item.first_known is not None and item.last_absent is not None
    status = "lost" if is_lost else "missing from a read after they had been added"
    name = "lost element" if is_lost else "stale element"
    code = FindingCode.ELEMENT_LOST if is_lost else FindingCode.ELEMENT_STALE
    rule = code.rule.reword(
        label=name, headline=f"{len(items):,} of {len(attempted):,} elements {status}"
    )
    violation = _explain_absent_value(
        rule, item.last_absent, [element.value for element in items], item.first_known
    )
    if unexpected := set(read_elements(item.last_absent)) - {
        value_key(element.value) for element in attempted
    }:
        message = (
            f"{violation.message}; the same read returned {_format_values(unexpected)}, which no "
            "client had added"
        )
        violation = replace(violation, message=message)
    read_name = name_calls(item.last_absent, item.first_known)[0]
    note = (
        f"Clients tried to add {pluralize(len(attempted), 'element')} in the whole "
        f"history. {read_name} needs only those that were acknowledged or read before it began."
    )
    return replace(violation, notes=(*violation.notes, note))


def _explain_absent_value(
    rule: Rule, read: Call, values: Sequence[Any], first_known: Call
) -> Violation:
    """Build the violation for a read of a set that lacks an expected element.

    `values` lists the missing elements, and the message explains the first one. `first_known` is an
    earlier call that added or read that first element. `rule` is the consistency rule that `read`
    violates.
    """
    value = formatting.format_value(values[0])
    verb = "had read it" if first_known.invoke.f == "read" else "had added it"
    message = (
        f"{format_process(read)} did not read {value}, though {format_process(first_known)} "
        f"{verb} before"
    )
    message += total_suffix(len(values), f"{rule.label}s: {_format_values(values)}")
    edges = make_missed_element_cycle(first_known, read, value)
    size = pluralize(len(read_elements(read)), "element")
    note = f"{name_calls(read, first_known)[0]} returned {size}, and {value} is not among them."
    fields = {"count": len(values)}
    return Violation(rule, message, read, (first_known,), edges, notes=[note], fields=fields)


def _explain_duplicate(calls: Sequence[Call], duplicates: Collection[Hashable]) -> Violation:
    """Build the violation for a read in `calls` that returned one of `duplicates` twice or more."""
    value = next(iter(duplicates))
    read = next(r for r in ok_calls(calls, "read") if Counter(read_elements(r))[value] > 1)
    message = f"{format_process(read)} read {formatting.format_value(value)} more than once"
    headline = f"a read returned duplicates of {_format_values(duplicates)}"
    suffix = total_suffix(len(duplicates), "such elements")
    note = (
        f"A set holds each element only once, so a read may return "
        f"{formatting.format_value(value)} at most once. Operation A returned it "
        f"{Counter(read_elements(read))[value]:,} times."
    )
    return Violation(
        FindingCode.ELEMENT_DUPLICATED.rule.reword(headline=headline),
        message + suffix,
        read,
        notes=[note],
    )


def _format_values(values: Iterable[Any]) -> str:
    return join_truncated(map(formatting.format_value, sort_values(values)))
