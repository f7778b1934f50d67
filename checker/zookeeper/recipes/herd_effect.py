"""Check the message cost of locks and counters under contention.

See docs/generated/papers/herd-effect.md.
"""

from __future__ import annotations

from typing import Any

from weaklink.checker.base.op_queries import (
    as_int,
    filter_calls,
    ok_calls,
    result_int_field,
    sort_by_completion,
)
from weaklink.checker.base.violation import Violation, format_process, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import WATCH
from weaklink.nemesis.recorded.intervals import find_fault_intervals

MIN_ACQUIRES = 20  # With fewer acquires, the mean is not meaningful.
MAX_SHOWN_WAKEUPS = 8
MESSAGE_COUNT_FORMULAS = {"simple": "1.5 n^2 + 0.5 n", "scalable": "6 n - 3"}


class HerdEffectChecker:
    """Checks that a lock does not suffer from the herd effect.

    In a scalable lock, deleting a znode wakes only the next waiter. There are therefore at most as
    many wake-ups as znodes: one per acquire, or two if the reply to the first create was lost. In a
    simple lock, each release wakes all waiters.

    Args:
        max_wakeups: The allowed mean number of wake-ups per attempted acquire. None only collects
            the metrics.
    """

    name = "herd"

    def __init__(self, max_wakeups: float | None = None) -> None:
        self._max_wakeups = max_wakeups

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that clients waiting for a lock were not woken too often per acquire.

        The result's `data` has the number of attempted and successful acquires, and the total, mean
        and maximum number of requests and watch events.
        """
        attempts = len(filter_calls(history.calls, "acquire"))
        acquired = sort_by_completion(ok_calls(history.calls, "acquire"))
        data: dict[str, Any] = {"attempts": attempts, "acquired": len(acquired)}
        for name in ("requests", "events"):
            counts = [_reported_count(call, name) for call in acquired]
            data[name] = {"all": sum(counts), "max": max(counts, default=0)}
            data[name]["mean"] = round(sum(counts) / len(counts), 3) if counts else 0.0
        if self._max_wakeups is None:
            return CheckResult(Verdict.VALID, None, data)
        if len(acquired) < MIN_ACQUIRES:
            cause = f"only {len(acquired)} of the required {MIN_ACQUIRES} acquires succeeded"
            return CheckResult.unknown(FindingCode.TOO_FEW_OPERATIONS.finding(cause), data)
        wakeups = data["events"]["all"]
        if wakeups <= self._max_wakeups * attempts:
            return CheckResult(Verdict.VALID, None, data)
        worst = max(acquired, key=lambda call: _reported_count(call, "events"))
        message = (
            f"herd effect: {wakeups} wake-ups for {attempts} acquires, where a scalable lock "
            f"needs one each; {format_process(worst)} was woken "
            f"{_reported_count(worst, 'events')} times before it got the lock"
        )
        headline = (
            f"the lock woke its waiters {wakeups:,} times for {attempts:,} acquires (herd effect)"
        )
        rule = FindingCode.HERD_EFFECT.rule.reword(headline=headline)
        events = [
            event
            for event in history.observations(WATCH)
            if event.session == worst.last_op.session
            and worst.invoke.time <= event.time <= worst.end_time
        ]
        notes = [
            "Each waiting client should watch only the one ahead of it, and so be woken about "
            f"once. The check allows a mean of {self._max_wakeups:g} wake-ups for each acquire.",
            f"The whole run had {wakeups:,} wake-ups for {attempts:,} acquires, a mean of "
            f"{wakeups / attempts:.2f}. Only the acquire with the most is drawn: A had "
            f"{_reported_count(worst, 'events')}.",
        ]
        if len(events) > MAX_SHOWN_WAKEUPS:
            notes.append(f"The first {MAX_SHOWN_WAKEUPS} of its {len(events)} wake-ups are shown.")
        violation = Violation(
            rule,
            message,
            worst,
            notes=notes,
            fields={"wakeups": wakeups},
            events=events[:MAX_SHOWN_WAKEUPS],
        )
        return result_from_violations(history, [violation], data)


class LockMessageCountChecker:
    """Checks the exact number of messages when n clients contend for a lock once each.

    Requests and watch events count, but replies do not. If `lock_kind` is "simple", there must be
    1.5 n^2 + 0.5 n messages, and if it is "scalable", 6 n - 3. docs/generated/papers/herd-effect.md
    derives each term. The verdict is unknown unless every client acquired and released the lock,
    or if faults may explain another number.
    """

    name = "messages"

    def __init__(self, lock_kind: str) -> None:
        self._lock_kind = lock_kind

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that the lock needed exactly the predicted number of requests and watch events."""
        calls = filter_calls(history.calls, "acquire", "release")
        n = len({call.invoke.process for call in calls})
        oks = [call for call in calls if call.is_ok]
        requests = sum(_reported_count(call, "requests") for call in oks)
        events = len(history.observations(WATCH))
        expected = expected_message_count(self._lock_kind, n)
        data: dict[str, Any] = {"n": n, "requests": requests, "events": events}
        data |= {"messages": requests + events, "expected": expected}
        if len(oks) < max(2 * n, 1):
            cause = f"{len(oks)} of {2 * n} acquires and releases succeeded"
            return CheckResult.unknown(FindingCode.TOO_FEW_OPERATIONS.finding(cause), data)
        if requests + events == expected:
            data["statement"] = (
                f"{expected:,} messages ({requests:,} requests + {events:,} watch events), which "
                f"is {MESSAGE_COUNT_FORMULAS[self._lock_kind]} for n = {n}"
            )
            return CheckResult(Verdict.VALID, None, data)
        if find_fault_intervals(history):
            gap = Gap(
                GapCode.CHECK_SKIPPED,
                "the lock's messages were not counted, because faults change their number",
                "Run this workload without faults.",
            )
            return CheckResult(Verdict.VALID, None, data, gaps=(gap,))
        message = (
            f"{n} clients that each got the {self._lock_kind} lock once needed {requests} "
            "requests and "
            f"{events} watch events, {requests + events} messages in all, not {expected}"
        )
        headline = f"the lock needed {requests + events:,} messages, not {expected:,}"
        rule = FindingCode.WRONG_MESSAGE_COUNT.rule.reword(headline=headline)
        return result_from_violations(history, [Violation(rule, message, fields=data)], data)


def expected_message_count(lock_kind: str, n: int) -> int:
    """Return the number of requests and watch events for n clients to get the lock once each.

    >>> [expected_message_count("simple", n) for n in (1, 100, 1000)]
    [2, 15050, 1500500]
    >>> [expected_message_count("scalable", n) for n in (1, 100, 1000)]
    [3, 597, 5997]
    """
    if lock_kind == "simple":
        return (3 * n * n + n) // 2
    return 6 * n - 3 if n else 0


def _reported_count(call: Call, field: str) -> int:
    return result_int_field(call, field) or 0


class CounterRetryChecker:
    """Checks that n clients that increment a counter once each need 2 n to n^2 + n requests.

    Each attempt is a getData and a setData. An attempt fails only if another client's setData comes
    between the two, and one setData fails each client at most once. The k-th increment therefore
    costs at most one attempt for each of the n - k unfinished clients. The actual number depends on
    timing; docs/generated/papers/herd-effect.md has measurements. The verdict is unknown unless
    every increment succeeded.
    """

    name = "retries"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that n concurrent increments needed between 2 n and n^2 + n requests in total."""
        increments = filter_calls(history.calls, "increment")
        counts = [as_int(call.result) or 0 for call in ok_calls(history.calls, "requests")]
        n = len(increments)
        requests = sum(counts)
        data: dict[str, Any] = {"n": n, "requests": requests, "refused": requests // 2 - n}
        data |= {"min": 2 * n, "max": max_request_count(n)}
        ok_count = sum(call.is_ok for call in increments)
        if not n or ok_count < n:
            message = f"{ok_count} of {n} increments succeeded"
            return CheckResult.unknown(FindingCode.TOO_FEW_OPERATIONS.finding(message), data)
        if len(counts) < n:
            message = f"the number of requests is known for only {len(counts)} of {n} increments"
            return CheckResult.unknown(FindingCode.INCOMPLETE_HISTORY.finding(message), data)
        if requests % 2 == 0 and 2 * n <= requests <= max_request_count(n):
            data["statement"] = (
                f"{requests:,} requests, within the expected range from 2 n = {2 * n:,} to n^2 + "
                f"n = {max_request_count(n):,} for n = {n}"
            )
            return CheckResult(Verdict.VALID, None, data)
        text = (
            f"{n} clients that each incremented the counter once needed {requests} requests; "
            f"expected an even number from {2 * n} to {max_request_count(n)}"
        )
        headline = f"{n} increments needed an unexpected number of requests: {requests:,}"
        rule = FindingCode.WRONG_MESSAGE_COUNT.rule.reword(label="requests", headline=headline)
        return result_from_violations(history, [Violation(rule, text, fields=data)], data)


def max_request_count(n: int) -> int:
    """Return the worst-case number of requests for n increments: 2 n + 2 (n - 1) + ... + 2.

    This is reached if all unfinished clients collide in every round.

    >>> [max_request_count(n) for n in (1, 2, 100, 1000)]
    [2, 6, 10100, 1001000]
    """
    return n * n + n
