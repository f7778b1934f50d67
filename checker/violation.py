"""Broken rules: operations that cannot be right together, in words and drawn; and what rules ask of
an operation."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.model import freeze, tag
from weaklink.harness.clock import show
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Anomaly, Edge, Result
from weaklink.harness.fault_interval import around_acknowledgement, background, fault_words
from weaklink.harness.history import Call, History
from weaklink.harness.op import FAIL, INFO, OK

MOST_OPS = 400  # of a window, nearest to the operation that is wrong


class Violation(Struct, frozen=True):
    """A broken rule: `at` is the operation that cannot be right, `core` the others. `headline` says
    in a few words what happened to the user's data. `lost` is an operation that was acknowledged
    and left no trace, where that is what is wrong."""

    name: str
    at: Call
    core: tuple[Call, ...]
    edges: tuple[Edge, ...]
    words: str
    headline: str = ""
    lost: Call | None = None


def judged(
    history: History,
    violations: Iterable[Violation],
    headlines: Mapping[str, str],
    data: dict[str, Any],
    lacks: str | None = None,
) -> Result:
    """Invalid with the first broken rule (by the time of `at`) in words and drawn, and all counted
    in `data`; unknown where only something `lacks`; else valid. `headlines` are by the rules'
    names."""
    ordered = sorted(
        violations, key=lambda violation: (ends(violation.at), violation.at.invoke.index)
    )
    data["broken"] = dict(Counter(violation.name for violation in ordered))
    if not ordered:
        return Result(UNKNOWN if lacks else VALID, lacks, data)
    first = ordered[0]
    sentence = f"{first.name}: {first.words}"
    drawn = anomaly(history, first.at, first.core, first.edges, sentence)
    more = f" ({len(ordered)} in all)" if len(ordered) > 1 else ""
    said, times = headlines[first.name], data["broken"][first.name]
    often = f" ({times:,} times)" if times > 1 else ""
    return Result(INVALID, sentence + more, data, (replace(drawn, headline=said),), said + often)


def anomaly(
    history: History,
    at: Call,
    core: Sequence[Call],
    edges: Sequence[Edge],
    sentence: str,
    lost: Call | None = None,
) -> Anomaly:
    """The picture of `at`, which cannot be right beside the others of `core` (those with the same
    key are drawn around it); the sentence ends with the fault that was in force, if one was: when
    `at` returned, or around the acknowledgement of what is `lost`."""
    calls = [*core, at]
    start = min(call.invoke.time for call in calls)
    end = max(ends(call) for call in calls)
    near = [
        call
        for call in history.calls
        if call.invoke.key == at.invoke.key and call.invoke.time <= end and ends(call) >= start
    ]
    near.sort(key=lambda call: (abs(call.invoke.time - at.invoke.time), call.invoke.index))
    faults = background(history)
    if lost is None:
        words, until = fault_words(faults, start, ends(at)), None
    else:
        node = lost.completion.node if lost.completion else UNSET
        around, until = around_acknowledgement(faults, ends(lost), node)
        through = "" if node is UNSET else f" through {node}"
        when = f" at {show(ends(lost))}{around}" if history.timed else ""
        words = f"; {wording.say(lost).what} was acknowledged{through}{when}"
    return Anomaly(
        sentence=sentence + words,
        at=at.invoke.index,
        core=tuple(dict.fromkeys(call.invoke.index for call in calls)),
        ops=tuple(sorted({call.invoke.index for call in (*near[:MOST_OPS], *calls)})),
        window=(start, end),
        edges=tuple(edges),
        key=None if at.invoke.key is UNSET else at.invoke.key,
        until=until,
    )


def edge(source: Call, target: Call, kind: str, label: str) -> Edge:
    """An edge: one operation must come before another, and why."""
    return Edge(source.invoke.index, target.invoke.index, kind, label)


# What came of an operation.


def is_ok(call: Call) -> bool:
    """Whether a call certainly took effect."""
    return call.completion is not None and call.completion.type == OK


def is_failed(call: Call) -> bool:
    """Whether a call certainly did not take effect."""
    return call.completion is not None and call.completion.type == FAIL


def is_unsure(call: Call) -> bool:
    """Whether a call may have taken effect, or may yet."""
    return call.completion is None or call.completion.type == INFO


def ends(call: Call) -> int:
    """When a call was over; its invocation where it never was."""
    return call.completion.time if call.completion is not None else call.invoke.time


def returned(call: Call) -> Any:
    """The value of the completion; None where there is none."""
    return call.completion.value if call.completion is not None else None


def fields(call: Call) -> Mapping[str, Any]:
    """What a completion says by name; nothing where it says something else."""
    value = returned(call)
    return value if isinstance(value, dict) else {}


def position(call: Call) -> int | None:
    """The zxid of what an operation did, where it is known."""
    return number(call.completion.position) if call.completion else None


def zxid(position: int | None) -> str:
    """A zxid as epoch:index; a number without an epoch (etcd's) as it is.

    >>> zxid(2 << 32 | 15), zxid(89)
    ('2:15', '89')
    """
    if position is None:
        return "?"
    return f"{position >> 32}:{position & 0xFFFFFFFF}" if position >> 32 else str(position)


def number(value: Any) -> int | None:
    """A zxid, or None for anything else."""
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def code(error: Any) -> Any:
    """The code of an error, which may be [code, detail]."""
    return error[0] if isinstance(error, (list, tuple)) and error else error


def who(call: Call) -> str:
    """The process, for a sentence."""
    return f"process {call.invoke.process}"


def greatest_before(
    calls: Iterable[Call], key: Callable[[Call], int]
) -> Callable[[Call], Call | None]:
    """For an operation, of these calls that had returned before it was called, the one with the
    greatest `key`; None where none had."""
    order = sorted(calls, key=ends)
    times = [ends(call) for call in order]
    greatest: list[Call] = []
    for call in order:
        greatest.append(max(greatest[-1], call, key=key) if greatest else call)

    def before(call: Call) -> Call | None:
        place = bisect_left(times, call.invoke.time)
        return greatest[place - 1] if place else None

    return before


def name_of(key: Any) -> Hashable:
    """Equal for two keys exactly if they are the same: 1 is not "1"."""
    return tag(freeze(key))


def by_key(calls: Iterable[Call]) -> list[list[Call]]:
    """Calls on one key together, each group by invocation."""
    groups: dict[Hashable, list[Call]] = {}
    for call in calls:
        groups.setdefault(name_of(call.invoke.key), []).append(call)
    return list(groups.values())
