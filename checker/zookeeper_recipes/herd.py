"""What a lock or a counter costs when many clients want it at once (docs/why/herd.md)."""

from __future__ import annotations

from typing import Any

from weaklink.checker.base.op_queries import answered, by_end, calls_of, number, number_in
from weaklink.checker.base.violation import Rule, Violation, result_of, who
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import WATCH

MIN_ACQUIRES = 20  # acquires, below which a mean says nothing
FORMULAS = {"simple": "1.5 n^2 + 0.5 n", "scalable": "6 n - 3"}


class Herd:
    """The checker `herd`: invalid where the clients that got a lock had been woken up more than
    `most` times for each acquire that was asked for; None: any number will do, only figures.

    In a scalable lock each znode that goes wakes the one client behind it: so there are at most as
    many wake-ups as znodes, one for each acquire (a second one where the first create's answer was
    lost). In a simple lock each release wakes all that wait.
    """

    name = "herd"

    def __init__(self, most: float | None = None) -> None:
        self._most = most

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: acquires asked for and ok, and the requests and events of those that came out ok:
        all, the mean, the most."""
        asked = len(calls_of(history.calls, "acquire"))
        acquired = by_end(answered(history.calls, "acquire"))
        data: dict[str, Any] = {"asked": asked, "acquired": len(acquired)}
        for name in ("requests", "events"):
            counts = [_count(call, name) for call in acquired]
            data[name] = {"all": sum(counts), "most": max(counts, default=0)}
            data[name]["mean"] = round(sum(counts) / len(counts), 3) if counts else 0.0
        if self._most is None:
            return Result(Verdict.VALID, None, data)
        if len(acquired) < MIN_ACQUIRES:
            cause = f"only {len(acquired)} of {MIN_ACQUIRES} acquires came out ok"
            return Result.unknown(Code.TOO_FEW_OPERATIONS.finding(cause), data)
        woken = data["events"]["all"]
        if woken <= self._most * asked:
            return Result(Verdict.VALID, None, data)
        worst = max(acquired, key=lambda call: _count(call, "events"))
        text = (
            f"the herd is woken: {woken} wake-ups for {asked} acquires, where a scalable lock "
            f"needs one each; {who(worst)} was woken {_count(worst, 'events')} times before it got "
            "the lock"
        )
        said = f"the lock woke its waiters {woken:,} times for {asked:,} acquires"
        rule = Rule(Code.HERD_EFFECT, "woken most often", said)
        return result_of(history, [Violation(rule, text, worst, fields={"wakeups": woken})], data)


class Messages:
    """The checker `messages`: n clients that each got the lock once, all at the same time, sent and
    received exactly as many messages as the recipe says; `kind` is simple or scalable.

    Counted are the clients' requests and the watch events, no replies: 1.5 n^2 + 0.5 n and 6 n - 3.
    docs/why/herd.md explains each term. Unknown where not everybody got the lock, since then the
    recipe was not gone through as a whole.
    """

    name = "messages"

    def __init__(self, kind: str) -> None:
        self._kind = kind

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: n, requests, events, their sum `messages`, what was `expected`, and where
        they are the same, a `statement` that says so."""
        done = calls_of(history.calls, "acquire", "release")
        n = len({call.invoke.process for call in done})
        oks = [call for call in done if call.is_ok]
        requests = sum(_count(call, "requests") for call in oks)
        events = len(history.watched(WATCH))
        expected = messages(self._kind, n)
        data: dict[str, Any] = {"n": n, "requests": requests, "events": events}
        data |= {"messages": requests + events, "expected": expected}
        if len(oks) < max(2 * n, 1):
            cause = f"{len(oks)} of {2 * n} acquires and releases came out ok"
            return Result.unknown(Code.TOO_FEW_OPERATIONS.finding(cause), data)
        if requests + events == expected:
            data["statement"] = (
                f"{expected:,} messages ({requests:,} requests + {events:,} watch events), which "
                f"is {FORMULAS[self._kind]} for n = {n}"
            )
            return Result(Verdict.VALID, None, data)
        text = (
            f"{n} clients that each got the {self._kind} lock once needed {requests} requests and "
            f"{events} watch events, {requests + events} messages in all, not {expected}"
        )
        said = f"the lock needed {requests + events:,} messages, not {expected:,}"
        rule = Rule(Code.WRONG_MESSAGE_COUNT, "messages", said)
        return result_of(history, [Violation(rule, text, fields=data)], data)


def messages(kind: str, n: int) -> int:
    """Requests and watch events until each of n clients has had the lock once.

    >>> [messages("simple", n) for n in (1, 100, 1000)]
    [2, 15050, 1500500]
    >>> [messages("scalable", n) for n in (1, 100, 1000)]
    [3, 597, 5997]
    """
    if kind == "simple":
        return (3 * n * n + n) // 2
    return 6 * n - 3 if n else 0


def _count(call: Call, name: str) -> int:
    """How many requests or events an operation says that it took."""
    return number_in(call, name) or 0


class Retries:
    """The checker `retries`: n clients that each increment once needed from 2 n to n^2 + n
    requests.

    Each try is a getData and a setData. A try is refused only where another's setData came between
    the two, and no client is refused twice for the same one; so when the k-th increment is made, at
    most the n - k others that are not done yet lose a try by it. How many do is a matter of who is
    faster. docs/why/herd.md has the figures. Unknown where not every increment came out ok.
    """

    name = "retries"

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: n, requests, `refused` (tries), and the fewest and the most requests there can
        be; where all is well, a `statement` that says so."""
        increments = calls_of(history.calls, "increment")
        counts = [number(call.result) or 0 for call in answered(history.calls, "requests")]
        n, requests = len(increments), sum(counts)
        data: dict[str, Any] = {"n": n, "requests": requests, "refused": requests // 2 - n}
        data |= {"fewest": 2 * n, "most": most(n)}
        oks = sum(call.is_ok for call in increments)
        if not n or oks < n:
            message = f"{oks} of {n} increments came out ok"
            return Result.unknown(Code.TOO_FEW_OPERATIONS.finding(message), data)
        if len(counts) < n:
            message = f"the requests of {len(counts)} of {n} are known"
            return Result.unknown(Code.INCOMPLETE_HISTORY.finding(message), data)
        if requests % 2 == 0 and 2 * n <= requests <= most(n):
            data["statement"] = (
                f"{requests:,} requests, from 2 n = {2 * n:,} to n^2 + n = {most(n):,} for n = {n}"
            )
            return Result(Verdict.VALID, None, data)
        text = (
            f"{n} clients that each incremented the counter once needed {requests} requests, which "
            f"is not 2 for each try, or not from {2 * n} to {most(n)}"
        )
        said = f"{n} increments needed an unexpected number of requests: {requests:,}"
        rule = Rule(Code.WRONG_MESSAGE_COUNT, "requests", said)
        return result_of(history, [Violation(rule, text, fields=data)], data)


def most(n: int) -> int:
    """Requests where all that are not done yet try together, each time: 2 n + 2 (n - 1) + ... + 2.

    >>> [most(n) for n in (1, 2, 100, 1000)]
    [2, 6, 10100, 1001000]
    """
    return n * n + n
