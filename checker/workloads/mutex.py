"""Mutex: a lock that a store has itself has one holder at a time, and its tokens only grow."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import greatest_before, greatest_so_far, number
from weaklink.checker.base.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.workloads.independent import KeyByKey, OfKey
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.history import Call, History

STUCK = 20  # acquires that are refused one after the other


class Held(Struct, frozen=True):
    """An acquire that was answered, and until when its process certainly held the lock."""

    acquire: Call
    until: Nanos

    @property
    def since(self) -> Nanos:
        """When the holder was told."""
        return self.acquire.end


class Mutex(KeyByKey):
    """The checker `mutex`: `acquire`, answered a token or nothing, then `work` and `release`.

    Invalid where two processes held a lock at one time: from the answer to an acquire until the
    holder asks to release it, or until its `lease` (ns) may have run out, counted from the call of
    the acquire. So nobody is accused for what happens to an answer on its way. A lock that ends
    with its holder's connection (`sessions`) was held to the end only where the release came out
    ok. Where tokens are whole numbers, who asks after another was given one must get a higher one.
    An acquire without an answer may hold the lock or not.

    Unknown where nobody got the lock any more after one who may hold it was lost.
    """

    name = "mutex"
    fs = ("acquire", "work", "release")

    def __init__(self, lease: Nanos | None = None, *, sessions: bool = False) -> None:
        self._lease, self._sessions = lease, sessions

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` counts locks that were acquired, those that were while another held them, and
        tokens that did not grow."""
        held = sorted(self._held(calls), key=lambda one: one.since)
        twice = _overlapping(held)
        old = _not_grown([one.acquire for one in held])
        data = {"acquired": len(held), "two-holders": len(twice), "old-tokens": len(old)}
        if twice:
            return OfKey(data, self._two(*twice[0], len(twice)))
        if old:
            return OfKey(data, _stale(*old[0], len(old)))
        runs_out = self._sessions or self._lease is not None
        if not held:
            lacks = Code.NO_SUCCESSFUL_OPERATIONS.finding(
                "nobody got the lock", operation="acquire"
            )
            return OfKey(data, lacks=lacks)
        return OfKey(data, lacks=None if runs_out else _stuck(calls, held))

    def _held(self, calls: Sequence[Call]) -> list[Held]:
        held: list[Held] = []
        open_: dict[Any, Call] = {}  # by process: what it holds the lock by
        for call in calls:
            process = call.invoke.process
            if process in open_ and (call.invoke.f != "work" or call.is_unsure):
                acquire = open_.pop(process)
                if call.is_ok or not self._sessions:
                    held.append(self._until(acquire, call.invoke.time))
            if call.invoke.f == "acquire" and call.is_ok:
                open_[process] = call
        left = () if self._sessions else open_.values()
        return held + [self._until(acquire, FOREVER) for acquire in left]

    def _until(self, acquire: Call, end: Nanos) -> Held:
        lease = FOREVER if self._lease is None else acquire.invoke.time + self._lease
        return Held(acquire, min(end, lease))

    def _two(self, first: Held, second: Held, count: int) -> Violation:
        since = show(second.since - first.since)
        text = f"{who(second.acquire)} got the lock, which {who(first.acquire)} had held for "
        text += f"{since} and not released" + in_all(count, "times")
        if self._lease is None and not self._sessions:
            text += ". If it runs out by itself, say after how long: `lease: 10s`"
        edges = (
            edge(first.acquire, second.acquire, "rt", "held the lock"),
            edge(second.acquire, first.acquire, "order", "held it, too"),
        )
        rule = Rule(
            Code.TWO_LOCK_HOLDERS,
            "two holders",
            "the lock was granted before its holder had released it",
        )
        return Violation(rule, text, second.acquire, (first.acquire,), edges)


def _stuck(calls: Sequence[Call], held: Sequence[Held]) -> Finding | None:
    """Who may have taken the lock along, where it was refused to everybody afterwards."""
    last = held[-1].since
    refused = [call for call in calls if call.is_failed and call.invoke.time > last]
    lost = [call for call in calls if call.is_unsure and call.invoke.f != "work"]
    if not lost or sum(call.last.code == "busy" for call in refused) < STUCK:
        return None
    why = f"{who(lost[-1])} had no answer to its {lost[-1].invoke.f}, and may hold it for ever"
    message = f"nobody got the lock after {show(last)}: {why}. Let it run out by itself, if it can"
    return Code.LOCK_ABANDONED.finding(message, time_ns=last, index=lost[-1].invoke.index)


def _overlapping(held: Sequence[Held]) -> list[tuple[Held, Held]]:
    """Each that began while another, the last to end, was certainly held."""
    pairs = zip(greatest_so_far(held, lambda one: one.until), held[1:], strict=False)
    return [(last, one) for last, one in pairs if one.since < min(last.until, one.until)]


def _not_grown(acquires: Sequence[Call]) -> list[tuple[Call, Call]]:
    """Acquires with a token that another had been given before, or a higher one."""
    told = [call for call in acquires if number(call.result) is not None]
    greatest = greatest_before(told, lambda call: call.result)
    first: dict[int, Call] = {}
    pairs = []
    for call in told:
        before = greatest(call)
        if before is None or before.result < call.result:
            before = first.get(call.result)
        if before is not None:
            pairs.append((before, call))
        first.setdefault(call.result, call)
    return pairs


def _stale(before: Call, call: Call, count: int) -> Violation:
    text = f"{who(call)} got the lock with token {call.result}, after {who(before)} had got it "
    text += f"with {before.result}" + in_all(count, "such tokens")
    edges = (edge(before, call, "rt"), edge(call, before, "order", "its token is no higher"))
    said = f"the lock gave out the fencing token {call.result} after {before.result}"
    return Violation(
        Rule(Code.TOKEN_NOT_INCREASING, "old token", said), text, call, (before,), edges
    )
