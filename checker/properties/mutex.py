"""Check a store's native lock for mutual exclusion and increasing fencing tokens."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    as_int,
    index_max_before,
    ok_calls,
    running_max,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import Violation, format_process, total_suffix
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.properties.per_key_base import IndependentChecker, KeyResult
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History

MIN_REJECTIONS_IF_STUCK = 20  # Rejected acquires needed to conclude that the lock is stuck.
_TOKENS_NOT_CHECKED = (
    "tokens were not checked. If they must increase, set `fencing: true` in the workload, or use "
    """--model 'lock:{"fencing": true}'"""
)


class LockHold(Struct, frozen=True):
    """A successful acquire, and the time until which its process certainly held the lock.

    If `end` is before `start`, the process held the lock at some unknown time between the two.
    `release` is the release that the process invoked at `end`, if that is what ended the period.
    """

    acquire: Call
    end: Nanos
    release: Call | None = None

    @property
    def start(self) -> Nanos:
        """The time at which the acquire returned."""
        return self.acquire.end_time


class MutexChecker(IndependentChecker):
    """Checks that no two processes hold a lock at the same time.

    A process calls `acquire`, which may return a token, and then `work` and `release`. It
    certainly holds the lock from the completion of the acquire until it invokes the release or its
    lease may have expired. Delayed responses therefore cause no false positives. An indeterminate
    acquire may or may not hold the lock. A release ends no hold but that of its own process, even
    if it comes after the lease. In an `abandon`, the process dies without releasing the lock.

    The verdict is unknown if the lock is never granted again after a possible holder is lost.

    Args:
        lease: The lease duration in nanoseconds, counted from the invocation of the acquire. None
            if the lock does not expire.
        session_bound: Whether the lock ends with its holder's connection. If so, and the release
            did not succeed, the process is only known to have held it during its acquire.
        fencing: Whether tokens are fencing tokens. They must then be distinct integers, and an
            acquire that is invoked after another has completed must get a higher one.
    """

    name = "mutex"
    operations = ("acquire", "work", "release", "abandon")

    def __init__(
        self, lease: Nanos | None = None, *, session_bound: bool = False, fencing: bool = False
    ) -> None:
        self._lease = lease
        self._fencing = fencing
        self._session_bound = session_bound

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check each lock. A pass says so if acquires returned numbers that were not compared."""
        result = super().check(history, budget)
        if self._fencing or result.verdict != Verdict.VALID:
            return result
        if all(as_int(call.result) is None for call in ok_calls(history.calls, "acquire")):
            return result
        return replace(result, data={**result.data, "statement": _TOKENS_NOT_CHECKED})

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that one lock never had two holders, and that its fencing tokens increased.

        The result's `data` counts acquisitions, overlapping holds and stale tokens.
        """
        holds = sorted(self._find_holds(calls), key=lambda hold: hold.start)
        overlaps = _find_overlaps(holds)
        fenced = [hold.acquire for hold in holds if self._fencing]
        stale = _find_stale_tokens(fenced)
        data = {"acquired": len(holds), "two-holders": len(overlaps), "old-tokens": len(stale)}
        violations = []
        if overlaps:
            violations.append(self._explain_two_holders(*overlaps[0], len(overlaps), calls))
        if stale:
            violations.append(_explain_stale_token(*stale[0], len(stale)))
        if violations:
            return KeyResult.from_violations(data, violations)
        for acquire in fenced:
            if as_int(acquire.result) is None:
                token = format_value(acquire.result)
                message = f"`fencing` needs an integer token, but an acquire returned {token}"
                raise MalformedHistoryError(message, acquire.last_op.index)
        expires = self._session_bound or self._lease is not None
        if all(self._session_bound and hold.end <= hold.acquire.invoke.time for hold in holds):
            never_acquired = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                "no client acquired the lock", operation="acquire"
            )
            return KeyResult(data, unknown_reason=never_acquired)
        return KeyResult(
            data, unknown_reason=None if expires else _find_abandoned_lock(calls, holds)
        )

    def _find_holds(self, calls: Sequence[Call]) -> list[LockHold]:
        """Return the periods during which a process certainly held the lock, one per acquire."""
        holds: list[LockHold] = []
        holding: dict[Any, Call] = {}  # The acquire of each process that holds the lock.
        for call in calls:
            process = call.invoke.process
            if process in holding and (call.invoke.f != "work" or call.is_indeterminate):
                acquire = holding.pop(process)
                last = call if call.is_ok or not self._session_bound else acquire
                holds.append(self._make_hold(acquire, last.invoke.time, last))
            if call.invoke.f == "acquire" and call.is_ok:
                holding[process] = call
        return holds + [
            self._make_hold(acquire, acquire.invoke.time if self._session_bound else FOREVER)
            for acquire in holding.values()
        ]

    def _make_hold(self, acquire: Call, end: Nanos, last: Call | None = None) -> LockHold:
        """Return the period in which `acquire` held the lock: until `end` or lease expiry.

        `last` is the call that the process invoked at `end`, if any.
        """
        lease_end = FOREVER if self._lease is None else acquire.invoke.time + self._lease
        if lease_end < end:
            return LockHold(acquire, lease_end)
        return LockHold(acquire, end, last if last and last.invoke.f == "release" else None)

    def _explain_two_holders(
        self, first: LockHold, second: LockHold, count: int, calls: Sequence[Call]
    ) -> Violation:
        """Build the violation for two processes that held the lock at the same time.

        `count` is the total number of such overlaps, and `calls` has all calls on the lock.
        """
        held_for = format_duration(second.start - first.start)
        message = (
            f"{format_process(second.acquire)} got the lock, which "
            f"{format_process(first.acquire)} had held for "
        )
        message += f"{held_for} and not released" + total_suffix(count, "times")
        if self._lease is None and not self._session_bound:
            message += ". If the lock expires, set its duration, such as `lease: 10s`"
        elif late := _find_foreign_release(first, second, calls):
            message += (
                f". In between, {format_process(late)} released the lock, which it no longer held"
            )
        rule = FindingCode.TWO_LOCK_HOLDERS.rule.reword(
            headline="the lock was granted before its holder had released it (mutual exclusion)"
        )
        proof = _prove_with_release(first, second) or _prove_without_release(first, second)
        if self._lease is not None:
            proof.notes.append(
                f"Each holder's lease lasts for {format_duration(self._lease)} from the start of "
                "its acquire."
            )
        return proof.build(rule, message)


def _find_foreign_release(first: LockHold, second: LockHold, calls: Sequence[Call]) -> Call | None:
    """Return a third process's successful release between two acquires, which may be the cause."""
    holders = (first.acquire.invoke.process, second.acquire.invoke.process)
    for release in ok_calls(calls, "release"):
        is_between = first.start <= release.invoke.time <= second.start
        if is_between and release.invoke.process not in holders:
            return release
    return None


def _prove_with_release(first: LockHold, second: LockHold) -> ProofBuilder | None:
    """Prove that `second` began before the release of `first`, or return None if none shows it."""
    if first.release is None:
        return None
    if first.start < second.acquire.invoke.time:
        proof = ProofBuilder(second.acquire, first.acquire, first.release)
        evidence = [first.acquire]
        reason = f"before {proof.name(second.acquire)} began"
    elif second.release is not None:
        proof = ProofBuilder(second.acquire, first.acquire, first.release, second.release)
        evidence = [first.acquire, second.release]
        reason = f"before the other client's release, {proof.name(second.release)}, began"
    else:
        return None
    proof.add_real_time(second.acquire, first.release)
    label = (
        f"In {proof.name(first.acquire)}, {format_process(first.acquire)} got the lock {reason}. "
        f"So {proof.name(second.acquire)} had to wait until it released the lock in "
        f"{proof.name(first.release)}."
    )
    proof.add_edge(first.release, second.acquire, "required", label, evidence)
    return proof


def _prove_without_release(first: LockHold, second: LockHold) -> ProofBuilder:
    """Prove that two holds overlap by stating that their releases had not begun."""
    proof = ProofBuilder(second.acquire, first.acquire)
    first_name = proof.name(first.acquire)
    second_name = proof.name(second.acquire)
    proof.notes.append(
        f"The client of {first_name} had not begun to release the lock when {second_name} finished."
    )
    if first.start >= second.acquire.invoke.time:
        proof.notes.append(
            f"The client of {second_name} had not begun to release the lock when {first_name} "
            "finished."
        )
    proof.notes.append(
        f"Whichever came second had to wait for the other's release, yet {first_name} and "
        f"{second_name} both succeeded."
    )
    return proof


def _find_abandoned_lock(calls: Sequence[Call], holds: Sequence[LockHold]) -> Finding | None:
    """Return a finding if the lock appears to be held forever, and otherwise None.

    `holds` lists the periods in which a client held the lock. The lock appears stuck if both of
    these are true: an acquire or release has an unknown outcome, and many acquires were rejected as
    busy since the last known hold ended.
    """
    last_granted = holds[-1].start
    rejected = [call for call in calls if call.is_failed and call.invoke.time > holds[-1].end]
    indeterminate = [call for call in calls if call.is_indeterminate and call.invoke.f != "work"]
    if (
        not indeterminate
        or sum(call.last_op.code == "busy" for call in rejected) < MIN_REJECTIONS_IF_STUCK
    ):
        return None
    reason = (
        f"{format_process(indeterminate[-1])} got no response to its "
        f"{indeterminate[-1].invoke.f}, and may hold the lock forever"
    )
    message = f"no client acquired the lock after {format_duration(last_granted)}: {reason}"
    return FindingCode.LOCK_ABANDONED.finding(
        message,
        remedy="Give the lock an expiry time, so that a lost response cannot block it.",
        time_ns=last_granted,
        index=indeterminate[-1].invoke.index,
    )


def _find_overlaps(holds: Sequence[LockHold]) -> list[tuple[LockHold, LockHold]]:
    """Return `(earlier, later)` pairs of periods in which two processes held the same lock.

    `holds` must be sorted by start. Each is compared with the earlier hold that ends last.
    """
    pairs = zip(running_max(holds, lambda hold: hold.end), holds[1:], strict=False)
    return [(last, hold) for last, hold in pairs if hold.start < last.end and last.start < hold.end]


def _find_stale_tokens(acquires: Sequence[Call]) -> list[tuple[Call, Call]]:
    """Return `(earlier, later)` pairs of lock acquires whose fencing tokens did not increase."""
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
    """Build the violation for an acquire whose fencing token is not above that of `earlier`.

    `count` is the total number of such acquires.
    """
    message = (
        f"{format_process(call)} got the lock with token {call.result}, after "
        f"{format_process(earlier)} had got it "
    )
    message += f"with token {earlier.result}" + total_suffix(count, "such tokens")
    proof = ProofBuilder(call, earlier)
    if call.result == earlier.result:
        headline = f"two lock holders were given the same number, {call.result} (fencing token)"
        proof.notes.append(
            f"{proof.name(earlier)} and {proof.name(call)} began two different turns. Whichever "
            f"came second needed a higher token than the other, but both got {call.result}."
        )
    else:
        headline = (
            f"a lock holder was given the number {call.result} after {earlier.result} "
            "(fencing token)"
        )
        proof.add_real_time(earlier, call)
        label = (
            f"Each holder must get a higher token than the one before. {proof.name(call)} got "
            f"{call.result}, which is lower than {proof.name(earlier)}'s {earlier.result}."
        )
        proof.add_edge(call, earlier, "required", label)
    rule = FindingCode.TOKEN_NOT_INCREASING.rule.reword(label="old token", headline=headline)
    return proof.build(rule, message)
