"""What a lock or a counter costs when many clients want it at once (docs/why/herd.md)."""

from __future__ import annotations

from typing import Any

from weaklink.checker.base.op_queries import (
    as_int,
    filter_calls,
    ok_calls,
    result_int_field,
    sort_by_completion,
)
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_process,
    result_from_violations,
)
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import WATCH

MIN_ACQUIRES = 20  # acquires, below which a mean says nothing
MESSAGE_COUNT_FORMULAS = {"simple": "1.5 n^2 + 0.5 n", "scalable": "6 n - 3"}


class HerdEffectChecker:
    """The checker `herd`: invalid where the clients that got a lock had been woken up more than
    `max_request_count` times for each acquire that was asked for; None: any number will do, only figures.

    In a scalable lock each znode that goes wakes the one client behind it: so there are at most as
    many wake-ups as znodes, one for each acquire (a second one where the first create's answer was
    lost). In a simple lock each release wakes all that wait.
    """

    name = "herd"

    def __init__(self, max_wakeups: float | None = None) -> None:
        self._max_wakeups = max_wakeups

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`data`: acquires asked for and ok, and the requests and events of those that came out ok:
        all, the mean, the most."""
        attempts = len(filter_calls(history.calls, "acquire"))
        acquired = sort_by_completion(ok_calls(history.calls, "acquire"))
        data: dict[str, Any] = {"asked": attempts, "acquired": len(acquired)}
        for name in ("requests", "events"):
            counts = [_reported_count(call, name) for call in acquired]
            data[name] = {"all": sum(counts), "most": max(counts, default=0)}
            data[name]["mean"] = round(sum(counts) / len(counts), 3) if counts else 0.0
        if self._max_wakeups is None:
            return CheckResult(Verdict.VALID, None, data)
        if len(acquired) < MIN_ACQUIRES:
            cause = f"only {len(acquired)} of {MIN_ACQUIRES} acquires came out ok"
            return CheckResult.unknown(FindingCode.TOO_FEW_OPERATIONS.finding(cause), data)
        wakeups = data["events"]["all"]
        if wakeups <= self._max_wakeups * attempts:
            return CheckResult(Verdict.VALID, None, data)
        worst = max(acquired, key=lambda call: _reported_count(call, "events"))
        message = (
            f"the herd is woken: {wakeups} wake-ups for {attempts} acquires, where a scalable lock "
            f"needs one each; {format_process(worst)} was woken {_reported_count(worst, 'events')} times before it got "
            "the lock"
        )
        headline = f"the lock woke its waiters {wakeups:,} times for {attempts:,} acquires"
        rule = ConsistencyRule(FindingCode.HERD_EFFECT, "woken most often", headline)
        return result_from_violations(
            history, [Violation(rule, message, worst, fields={"wakeups": wakeups})], data
        )


class LockMessageCountChecker:
    """The checker `expected_message_count`: n clients that each got the lock once, all at the same time, sent and
    received exactly as many messages as the recipe says; `kind` is simple or scalable.

    Counted are the clients' requests and the watch events, no replies: 1.5 n^2 + 0.5 n and 6 n - 3.
    docs/why/herd.md explains each term. Unknown where not everybody got the lock, since then the
    recipe was not gone through as a whole.
    """

    name = "messages"

    def __init__(self, lock_kind: str) -> None:
        self._lock_kind = lock_kind

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`data`: n, requests, events, their sum `expected_message_count`, what was `expected`, and where
        they are the same, a `statement` that says so."""
        calls = filter_calls(history.calls, "acquire", "release")
        n = len({call.invoke.process for call in calls})
        oks = [call for call in calls if call.is_ok]
        requests = sum(_reported_count(call, "requests") for call in oks)
        events = len(history.observations(WATCH))
        expected = expected_message_count(self._lock_kind, n)
        data: dict[str, Any] = {"n": n, "requests": requests, "events": events}
        data |= {"messages": requests + events, "expected": expected}
        if len(oks) < max(2 * n, 1):
            cause = f"{len(oks)} of {2 * n} acquires and releases came out ok"
            return CheckResult.unknown(FindingCode.TOO_FEW_OPERATIONS.finding(cause), data)
        if requests + events == expected:
            data["statement"] = (
                f"{expected:,} messages ({requests:,} requests + {events:,} watch events), which "
                f"is {MESSAGE_COUNT_FORMULAS[self._lock_kind]} for n = {n}"
            )
            return CheckResult(Verdict.VALID, None, data)
        message = (
            f"{n} clients that each got the {self._lock_kind} lock once needed {requests} requests and "
            f"{events} watch events, {requests + events} messages in all, not {expected}"
        )
        headline = f"the lock needed {requests + events:,} messages, not {expected:,}"
        rule = ConsistencyRule(FindingCode.WRONG_MESSAGE_COUNT, "messages", headline)
        return result_from_violations(history, [Violation(rule, message, fields=data)], data)


def expected_message_count(lock_kind: str, n: int) -> int:
    """Requests and watch events until each of n clients has had the lock once.

    >>> [expected_message_count("simple", n) for n in (1, 100, 1000)]
    [2, 15050, 1500500]
    >>> [expected_message_count("scalable", n) for n in (1, 100, 1000)]
    [3, 597, 5997]
    """
    if lock_kind == "simple":
        return (3 * n * n + n) // 2
    return 6 * n - 3 if n else 0


def _reported_count(call: Call, field: str) -> int:
    """How many requests or events an operation says that it took."""
    return result_int_field(call, field) or 0


class CounterRetryChecker:
    """The checker `retries`: n clients that each increment once needed from 2 n to n^2 + n
    requests.

    Each try is a getData and a setData. A try is refused only where another's setData came between
    the two, and no client is refused twice for the same one; so when the k-th increment is made, at
    most the n - k others that are not done yet lose a try by it. How many do is a matter of who is
    faster. docs/why/herd.md has the figures. Unknown where not every increment came out ok.
    """

    name = "retries"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`data`: n, requests, `refused` (tries), and the fewest and the most requests there can
        be; where all is well, a `statement` that says so."""
        increments = filter_calls(history.calls, "increment")
        counts = [as_int(call.result) or 0 for call in ok_calls(history.calls, "requests")]
        n, requests = len(increments), sum(counts)
        data: dict[str, Any] = {"n": n, "requests": requests, "refused": requests // 2 - n}
        data |= {"fewest": 2 * n, "most": max_request_count(n)}
        ok_count = sum(call.is_ok for call in increments)
        if not n or ok_count < n:
            message = f"{ok_count} of {n} increments came out ok"
            return CheckResult.unknown(FindingCode.TOO_FEW_OPERATIONS.finding(message), data)
        if len(counts) < n:
            message = f"the requests of {len(counts)} of {n} are known"
            return CheckResult.unknown(FindingCode.INCOMPLETE_HISTORY.finding(message), data)
        if requests % 2 == 0 and 2 * n <= requests <= max_request_count(n):
            data["statement"] = (
                f"{requests:,} requests, from 2 n = {2 * n:,} to n^2 + n = {max_request_count(n):,} for n = {n}"
            )
            return CheckResult(Verdict.VALID, None, data)
        text = (
            f"{n} clients that each incremented the counter once needed {requests} requests, which "
            f"is not 2 for each try, or not from {2 * n} to {max_request_count(n)}"
        )
        headline = f"{n} increments needed an unexpected number of requests: {requests:,}"
        rule = ConsistencyRule(FindingCode.WRONG_MESSAGE_COUNT, "requests", headline)
        return result_from_violations(history, [Violation(rule, text, fields=data)], data)


def max_request_count(n: int) -> int:
    """Requests where all that are not done yet try together, each time: 2 n + 2 (n - 1) + ... + 2.

    >>> [max_request_count(n) for n in (1, 2, 100, 1000)]
    [2, 6, 10100, 1001000]
    """
    return n * n + n
