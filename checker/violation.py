"""Broken rules: operations that cannot be right together, in words and drawn; and what rules ask of
an operation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.harness.clock import show
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Anomaly, Edge, Result
from weaklink.harness.fault_interval import around_acknowledgement, background, fault_words
from weaklink.harness.history import Call, History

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
        violations, key=lambda violation: (violation.at.end, violation.at.invoke.index)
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
    end = max(call.end for call in calls)
    near = [
        call
        for call in history.calls
        if call.invoke.key == at.invoke.key and call.invoke.time <= end and call.end >= start
    ]
    near.sort(key=lambda call: (abs(call.invoke.time - at.invoke.time), call.invoke.index))
    faults = background(history)
    if lost is None:
        words, until = fault_words(faults, start, at.end), None
    else:
        node = lost.completion.node if lost.completion else UNSET
        around, until = around_acknowledgement(faults, lost.end, node)
        through = "" if node is UNSET else f" through {node}"
        when = f" at {show(lost.end)}{around}" if history.timed else ""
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


def zxid(position: int | None) -> str:
    """A zxid as epoch:index; a number without an epoch (etcd's) as it is.

    >>> zxid(2 << 32 | 15), zxid(89)
    ('2:15', '89')
    """
    if position is None:
        return "?"
    return f"{position >> 32}:{position & 0xFFFFFFFF}" if position >> 32 else str(position)


def who(call: Call) -> str:
    """The process, for a sentence."""
    return f"process {call.invoke.process}"
