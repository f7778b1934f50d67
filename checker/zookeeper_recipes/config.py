"""The checker `config`: a client reads a configuration whole, and never an older one afterwards.

Configurations of a key are numbered in the order in which they were asked for, one after the other;
a read says what it found in each part. A history is valid if and only if, for each key,

- C1 all parts of a read are of one configuration;
- C2 that one was asked for before the read returned, and did not certainly fail; none of them is
  nothing, as before the first;
- C3 it is no older than what had been read, or made ready, in the read's session before;
- C4 nor older than the last that was ready at or before the read's zxid;
- C5 and it was ready by then.

A configuration of unknown outcome may have become ready or not; nothing is asked of its zxid.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import (
    answered,
    by_end,
    by_key,
    calls_of,
    grouped,
    is_list,
    number,
    parts_of,
    setbacks,
    zxid_of,
)
from weaklink.checker.base.violation import Rule, Violation, at_zxid, counted, edge, then, who
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History

MIX = Rule(
    Code.CONFIG_MIXED, "mixed configuration", "a client read a mix of different configurations"
)
UNASKED = Rule(
    Code.UNWRITTEN_VALUE,
    "configuration from nowhere",
    "a client read a configuration that nobody had written",
)
BACK = Rule(
    Code.NON_MONOTONIC_READ, "older configuration", "a client read an outdated configuration"
)
EARLY = Rule(
    Code.CONFIG_NOT_READY,
    "configuration not ready yet",
    "a client read a configuration before it was ready",
)

MOST_CORE = 3  # configurations of a mix that are drawn


class Config:
    """The checker `config`."""

    name = "config"

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words; `data` counts configurations that became
        ready, those of unknown outcome, reads, and each broken rule. Unknown where nothing was
        read, where values, zxids or sessions are missing, or where two of a key were written at a
        time."""
        calls = calls_of(history.calls, "configure", "read")
        violations = [one for group in by_key(calls) for one in _violations(group)]
        asked = calls_of(calls, "configure")
        data: dict[str, Any] = {
            "ready": sum(call.is_ok for call in asked),
            "unknown": sum(call.is_unsure for call in asked),
            "reads": len(answered(calls, "read")),
        }
        return counted(history, violations, data, _missing(calls))


def _missing(calls: Sequence[Call]) -> Finding | None:
    """Return the reason why the history cannot be checked, or None."""
    oks = [call for call in calls if call.is_ok]
    reads = calls_of(oks, "read")
    if not reads:
        return Code.NO_SUCCESSFUL_OPERATIONS.finding("no configuration was read", operation="read")
    if not all(is_list(call.result) for call in reads):
        return Code.MISSING_FIELD.finding("a read does not say what it found", field="value")
    if any(call.position is None for call in oks):
        return Code.MISSING_FIELD.finding("an operation says no zxid", field="position")
    if any(call.last.session is UNSET for call in reads):
        return Code.MISSING_FIELD.finding("a read says no session", field="session")
    if not all(map(_is_ordered, by_key(calls))):
        return Code.MALFORMED_HISTORY.finding(
            "configurations were not asked for one after the other, by number"
        )
    return None


def _is_ordered(group: Sequence[Call]) -> bool:
    """Whether configurations were asked for one at a time, in the order of their numbers."""
    asked = calls_of(group, "configure")
    return all(
        one.completion is not None
        and one.end <= other.invoke.time
        and _config(one) < _config(other)
        for one, other in pairwise(asked)
    )


def _config(call: Call) -> int:
    """The configuration that was written, or that a whole read found."""
    return call.result[0] if call.invoke.f == "read" else number(call.invoke.value) or 0


def _violations(group: Sequence[Call]) -> Iterator[Violation]:
    """C1 and C2 for each read; the other rules for those that keep these."""
    asked = {_config(call): call for call in calls_of(group, "configure")}
    whole: list[Call] = []
    for read in filter(parts_of, calls_of(group, "read")):
        if None in read.result:
            yield _unwritten(read, asked)
        elif strange := next(_nowhere(read, asked), None):
            yield strange
        elif len(set(read.result)) > 1:
            yield _mix(read, asked)
        else:
            whole.append(read)
    if _is_ordered(group):
        yield from _sessions(whole, asked)
        yield from _zxids(whole, asked)


def _nowhere(read: Call, asked: dict[int, Call]) -> Iterator[Violation]:
    """C2: the parts of a read that it cannot have seen."""
    for value in read.result:
        if number(value) is None or (call := asked.get(value)) is None:
            core, why = [], "which nobody asked for"
        elif call.is_failed:
            core, why = [call], f"which {who(call)} was told had not been written"
        elif call.invoke.time > read.end:
            core, why = [call], f"which {who(call)} asked for only later"
        else:
            continue
        text = f"{who(read)} read configuration {value} of key {read.invoke.key}, {why}"
        yield Violation(UNASKED, text, read, core, [edge(c, read, "wr", str(value)) for c in core])


def _unwritten(read: Call, asked: dict[int, Call]) -> Violation:
    """A part that nobody had written yet: the first configuration was being written."""
    parts = list(read.result)
    part = parts.index(None) + 1
    text = (
        f"{who(read)} read {formatting.value(parts)} of key {read.invoke.key}, where part "
        f"{part} had never been written, so no configuration was ready"
    )
    core = tuple(call for call in asked.values() if call.invoke.time <= read.end)[:1]
    edges = tuple(edge(read, call, "rw", f"part {part} is nothing yet") for call in core)
    return Violation(EARLY, text, read, core, edges)


def _mix(read: Call, asked: dict[int, Call]) -> Violation:
    seen = list(read.result)
    numbers = sorted(set(seen))[-MOST_CORE:]
    new, changed = asked[numbers[-1]], numbers[-1]
    parts = " and ".join(f"{seen.count(n)} of {n}" for n in numbers)
    text = (
        f"{who(read)} read {seen} of key {read.invoke.key}: of {len(seen)} parts {parts}, so "
        f"{who(new)} was writing {changed} meanwhile, and the reader did not begin again"
    )
    edges = [edge(asked[n], read, "wr", f"part {seen.index(n) + 1} is {n}") for n in numbers]
    old = next(i for i, value in enumerate(seen) if value != changed)
    edges.append(edge(read, new, "rw", f"part {old + 1} is not {changed} yet"))
    return Violation(MIX, text, read, tuple(asked[n] for n in numbers), edges)


def _sessions(whole: Sequence[Call], asked: dict[int, Call]) -> Iterator[Violation]:
    """C3: reads older than the newest configuration that their session had seen before."""
    written = [call for call in asked.values() if call.is_ok]
    told = by_end(call for call in (*whole, *written) if call.last.session is not UNSET)
    for calls in grouped(told, lambda call: call.last.session).values():
        for before, call in setbacks(calls, _config):
            if call.invoke.f == "read" and before.end <= call.invoke.time:
                yield _older(call, before, asked, f"its session had seen {_config(before)} before")


def _older(read: Call, before: Call, asked: dict[int, Call], why: str) -> Violation:
    old, new = _config(read), _config(before)
    text = f"{who(read)} read configuration {old} of key {read.invoke.key}, though {why}"
    edges = [edge(asked[old], read, "wr", str(old)), edge(read, before, "rw", f"before {new}")]
    edges.append(edge(before, read, "rt", f"{new} was seen"))
    return Violation(BACK, text, read, (asked[old], before), edges)


def _zxids(whole: Sequence[Call], asked: dict[int, Call]) -> Iterator[Violation]:
    """C4 and C5."""
    ready = [call for call in asked.values() if call.is_ok and call.position]
    ready.sort(key=zxid_of)
    for read in filter(zxid_of, whole):
        after = bisect_right(ready, zxid_of(read), key=zxid_of)
        if after and _config(new := ready[after - 1]) > _config(read):
            at, since = zxid(read.position), zxid(new.position)
            why = f"at its zxid {at} {_config(new)} had been ready since zxid {since}"
            yield _older(read, new, asked, why)
        elif after < len(ready) and _config(write := ready[after]) <= _config(read):
            text = (
                f"{who(read)} read configuration {_config(read)} of key {read.invoke.key} "
                f"{at_zxid(read)}, though {who(write)} made {_config(write)} ready only "
                f"{at_zxid(write)}"
            )
            edges = (edge(write, read, "wr", str(_config(read))), then(read, write, "ww"))
            yield Violation(EARLY, text, read, (write,), edges)
