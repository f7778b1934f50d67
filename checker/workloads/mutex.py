"""Mutex: a lock that a store has itself has one holder at a time, and its tokens only grow."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import as_int, index_max_before, running_max
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_process,
    make_edge,
    total_suffix,
)
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.workloads.independent import IndependentChecker, KeyResult
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.history import Call, History

MIN_REJECTIONS_IF_STUCK = 20  # acquires that are refused one after the other


class LockHold(Struct, frozen=True):
    """An acquire that was answered, and until when its process certainly held the lock."""

    acquire: Call
    end: Nanos

    @property
    def start(self) -> Nanos:
        """When the holder was told."""
        return self.acquire.end_time


class MutexChecker(IndependentChecker):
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
    operations = ("acquire", "work", "release")

    def __init__(self, lease: Nanos | None = None, *, session_bound: bool = False) -> None:
        self._lease, self._session_bound = lease, session_bound

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """`data` counts locks that were acquired, those that were while another held them, and
        tokens that did not grow."""
        holds = sorted(self._find_holds(calls), key=lambda hold: hold.start)
        overlaps = _find_overlaps(holds)
        stale = _find_stale_tokens([hold.acquire for hold in holds])
        data = {"acquired": len(holds), "two-holders": len(overlaps), "old-tokens": len(stale)}
        if overlaps:
            return KeyResult(data, self._explain_two_holders(*overlaps[0], len(overlaps)))
        if stale:
            return KeyResult(data, _explain_stale_token(*stale[0], len(stale)))
        expires = self._session_bound or self._lease is not None
        if not holds:
            never_acquired = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                "nobody got the lock", operation="acquire"
            )
            return KeyResult(data, unknown_reason=never_acquired)
        return KeyResult(
            data, unknown_reason=None if expires else _find_abandoned_lock(calls, holds)
        )

    def _find_holds(self, calls: Sequence[Call]) -> list[LockHold]:
        holds: list[LockHold] = []
        holding: dict[Any, Call] = {}  # by process: what it holds the lock by
        for call in calls:
            process = call.invoke.process
            if process in holding and (call.invoke.f != "work" or call.is_indeterminate):
                acquire = holding.pop(process)
                if call.is_ok or not self._session_bound:
                    holds.append(self._make_hold(acquire, call.invoke.time))
            if call.invoke.f == "acquire" and call.is_ok:
                holding[process] = call
        unreleased = () if self._session_bound else holding.values()
        return holds + [self._make_hold(acquire, FOREVER) for acquire in unreleased]

    def _make_hold(self, acquire: Call, end: Nanos) -> LockHold:
        lease_end = FOREVER if self._lease is None else acquire.invoke.time + self._lease
        return LockHold(acquire, min(end, lease_end))

    def _explain_two_holders(self, first: LockHold, second: LockHold, count: int) -> Violation:
        held_for = format_duration(second.start - first.start)
        message = f"{format_process(second.acquire)} got the lock, which {format_process(first.acquire)} had held for "
        message += f"{held_for} and not released" + total_suffix(count, "times")
        if self._lease is None and not self._session_bound:
            message += ". If it runs out by itself, say after how long: `lease: 10s`"
        edges = (
            make_edge(first.acquire, second.acquire, "rt", "held the lock"),
            make_edge(second.acquire, first.acquire, "order", "held it, too"),
        )
        rule = ConsistencyRule(
            FindingCode.TWO_LOCK_HOLDERS,
            "two holders",
            "the lock was granted before its holder had released it",
        )
        return Violation(rule, message, second.acquire, (first.acquire,), edges)


def _find_abandoned_lock(calls: Sequence[Call], holds: Sequence[LockHold]) -> Finding | None:
    """Who may have taken the lock along, where it was refused to everybody afterwards."""
    last_granted = holds[-1].start
    rejected = [call for call in calls if call.is_failed and call.invoke.time > last_granted]
    indeterminate = [call for call in calls if call.is_indeterminate and call.invoke.f != "work"]
    if (
        not indeterminate
        or sum(call.last_op.code == "busy" for call in rejected) < MIN_REJECTIONS_IF_STUCK
    ):
        return None
    reason = f"{format_process(indeterminate[-1])} had no answer to its {indeterminate[-1].invoke.f}, and may hold it for ever"
    message = f"nobody got the lock after {format_duration(last_granted)}: {reason}. Let it run out by itself, if it can"
    return FindingCode.LOCK_ABANDONED.finding(
        message, time_ns=last_granted, index=indeterminate[-1].invoke.index
    )


def _find_overlaps(holds: Sequence[LockHold]) -> list[tuple[LockHold, LockHold]]:
    """Each that began while another, the last to end, was certainly held."""
    pairs = zip(running_max(holds, lambda hold: hold.end), holds[1:], strict=False)
    return [(last, hold) for last, hold in pairs if hold.start < min(last.end, hold.end)]


def _find_stale_tokens(acquires: Sequence[Call]) -> list[tuple[Call, Call]]:
    """Acquires with a token that another had been given before, or a higher one."""
    with_token = [call for call in acquires if as_int(call.result) is not None]
    greatest = index_max_before(with_token, lambda call: call.result)
    first_by_token: dict[int, Call] = {}
    pairs = []
    for call in with_token:
        earlier = greatest(call)
        if earlier is None or earlier.result < call.result:
            earlier = first_by_token.get(call.result)
        if earlier is not None:
            pairs.append((earlier, call))
        first_by_token.setdefault(call.result, call)
    return pairs


def _explain_stale_token(earlier: Call, call: Call, count: int) -> Violation:
    message = f"{format_process(call)} got the lock with token {call.result}, after {format_process(earlier)} had got it "
    message += f"with {earlier.result}" + total_suffix(count, "such tokens")
    edges = (
        make_edge(earlier, call, "rt"),
        make_edge(call, earlier, "order", "its token is no higher"),
    )
    headline = f"the lock gave out the fencing token {call.result} after {earlier.result}"
    return Violation(
        ConsistencyRule(FindingCode.TOKEN_NOT_INCREASING, "old token", headline),
        message,
        call,
        (earlier,),
        edges,
    )
