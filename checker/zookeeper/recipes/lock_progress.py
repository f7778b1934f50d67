"""Check that a client that waits for a lock, or to be elected, gets its turn in time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from weaklink.checker.base.intervals import (
    Interval,
    interval_length,
    merge_intervals,
    subtract_intervals,
)
from weaklink.checker.base.op_queries import (
    completion_order,
    filter_calls,
    group_by,
    group_by_key,
    ok_calls,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import format_process, result_from_violations
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import ClientPeriod
from weaklink.checker.zookeeper.recipes.tenures import (
    LOCK_VOCABULARY,
    RecipeVocabulary,
    parse_tenures,
)
from weaklink.harness.base.durations import Nanos, format_duration, format_time, parse_duration
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.history.values import value_key, values_equal
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals

_MAX_LEFTOVERS = 2


class LockProgressChecker:
    """Checks that no client waits longer than `limit` for a lock that is free.

    Durations are in seconds, or strings such as "4s".

    Args:
        limit: The longest allowed wait, outside the periods from `find_exempt_spans`.
        session_timeout: How long the znodes of a crashed client may block other clients.
        grace_period: The time allowed for recovery after a fault or a session expiry.
        allow_orphans: Also exempt sessions that their client abandoned because it could not tell
            whether its create succeeded. A client of a simple lock must not delete that znode.
            Otherwise they are exempt only while that client is not waiting for the same lock.
    """

    name = "progress"

    def __init__(
        self,
        limit: str | float = "4s",
        *,
        session_timeout: str | float = "6s",
        grace_period: str | float = "3s",
        allow_orphans: bool = False,
        vocab: RecipeVocabulary = LOCK_VOCABULARY,
    ) -> None:
        self._vocab = vocab
        self._allow_orphans = allow_orphans
        self._limit, self._session_timeout, self._grace_period = map(
            parse_duration, (limit, session_timeout, grace_period)
        )

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no client waited too long for a free lock while there was no fault.

        The result's `data["idle"]` has the longest such wait for each lock.
        """
        idle = list(self._longest_idle_spans(history))
        data: dict[str, Any] = {"idle": {}}
        if not idle:
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(self._vocab.never_requested), data
            )
        for key, span, _ in idle:
            data["idle"][str(key)] = {"longest_ns": interval_length(span), "from_ns": span[0]}
        _, (start, end), call = max(idle, key=lambda entry: interval_length(entry[1]))
        if end - start <= self._limit:
            return CheckResult(Verdict.VALID, None, data)
        message = (
            f"{self._vocab.no_progress}: {format_process(call)} {self._vocab.waited_phrase} "
            f"for {format_duration(end - start)} from {format_duration(start)} on, while no "
            f"fault was active; the limit is {format_duration(self._limit)}"
        )
        headline = (
            f"{self._vocab.no_progress} for {format_duration(end - start)}, though no fault was "
            "active (liveness)"
        )
        rule = FindingCode.NO_PROGRESS.rule.reword(headline=headline)
        proof = self._prove_idle_lock(history, call, start, end)
        label = f"{self._vocab.no_progress} for {format_duration(end - start)}"
        violation = proof.build(
            rule,
            message,
            fields={"duration_ns": end - start},
            exhibits=[ClientPeriod(int(call.invoke.process), start, end, label)],
        )
        return result_from_violations(history, [violation], data)

    def _prove_idle_lock(
        self, history: History, waiter: Call, start: Nanos, end: Nanos
    ) -> ProofBuilder:
        """Show a client that waited from `start` to `end`, and how the last tenure ended."""
        releases = [
            call
            for call in ok_calls(history.calls, self._vocab.release_op)
            if values_equal(call.invoke.key, waiter.invoke.key) and call.end_time <= start
        ]
        release = max(releases, key=completion_order, default=None)
        tenures = [
            tenure
            for tenure in parse_tenures(history, self._vocab)
            if values_equal(tenure.acquire.invoke.key, waiter.invoke.key)
            and tenure.acquire.end_time <= start
        ]
        last = tenures[-1] if tenures else None
        if last and last.holder_crashed:
            proof = ProofBuilder(waiter, last.acquire)
            proof.events += filter(None, [last.session_end])
            proof.notes.append(
                f"The last client that {self._vocab.acquired_phrase} was "
                f"{format_process(last.acquire)}, in {proof.name(last.acquire)}. It gave up at "
                f"{format_time(last.end_time or start)}, so its session had to end."
            )
        else:
            proof = ProofBuilder(waiter, release)
        proof.notes += _describe_leftovers(history, start)
        proof.notes.append(
            f"No client {self._vocab.held_phrase} from {format_time(start)} to {format_time(end)}."
        )
        proof.notes.append(
            f"All that time, no fault was active, and {proof.name(waiter)} or a later request was "
            f"waiting. So one had to succeed within the limit of {format_duration(self._limit)}, "
            f"but none did for {format_duration(end - start)}."
        )
        return proof

    def _longest_idle_spans(self, history: History) -> Iterator[tuple[Any, Interval, Call]]:
        """Yield the longest time for which clients waited for each lock while it was free.

        Each item is `(lock key, interval, acquire)`, where `acquire` is the earliest call that was
        waiting in the interval. Time during faults and around client crashes does not count as
        waiting.
        """
        history_end = max(history.times, default=0)
        by_key_name = group_by(
            parse_tenures(history, self._vocab), lambda tenure: value_key(tenure.acquire.invoke.key)
        )
        for calls in group_by_key(filter_calls(history.calls, self._vocab.acquire_op)):
            key = calls[0].invoke.key
            waits = [
                (call.invoke.time, call.end_time if call.completion else history_end)
                for call in calls
            ]
            exempt = find_exempt_spans(
                history,
                key,
                self._session_timeout,
                self._grace_period,
                allow_orphans=self._allow_orphans,
            )
            exempt += self._find_unseen_orphan_spans(history, calls, waits)
            for tenure in by_key_name.get(value_key(key), ()):
                held_until = history_end if tenure.end_time is None else tenure.end_time
                exempt.append((tenure.acquire.end_time, held_until))

            start, end = max(
                subtract_intervals(merge_intervals(waits), merge_intervals(exempt)),
                key=interval_length,
                default=(0, 0),
            )
            waiters = [
                call
                for call, (wait_start, wait_end) in zip(calls, waits, strict=True)
                if wait_start < end and wait_end > start
            ]
            yield key, (start, end), min(waiters or calls, key=lambda call: call.invoke.time)

    def _find_unseen_orphan_spans(
        self, history: History, acquires: Sequence[Call], waits: Sequence[Interval]
    ) -> Iterator[Interval]:
        """Yield the periods in which a lock may have an orphan that its creator cannot have seen.

        The create of an abandoned session may take effect at any time until that session expires.
        Its client sees the znode only by queuing behind it. `waits` has each acquire's interval.
        """
        faults = find_fault_intervals(history)
        owners = {op.session: op.process for op in history.ops if op.is_client and op.session}
        waits_by_process: dict[int | str, list[Interval]] = {}
        for acquire, wait in zip(acquires, waits, strict=True):
            waits_by_process.setdefault(acquire.invoke.process, []).append(wait)

        for op in filter(_abandons_session, history.ops):
            expiry = _find_expiry(op.time, faults, self._session_timeout, self._grace_period)
            for process, queued in waits_by_process.items():
                may_own = owners.get(op.session or "", process) == process
                if may_own and any(start <= op.time <= end for start, end in queued):
                    yield from subtract_intervals([(op.time, expiry + self._grace_period)], queued)


def _describe_leftovers(history: History, time: Nanos) -> Iterator[str]:
    """Yield a sentence for each ephemeral znode of a session that its client left before `time`.

    The znodes come from the servers' final states, if those are in the bundled system's format.
    """
    left = {
        op.session: op.time
        for op in history.observations("session")
        if op.value in ("closed", "expired") and op.time <= time
    }
    servers: dict[tuple[str, str], list[str]] = {}
    for node, final in history.node_states.items():
        match final.state:
            case {"znodes": dict(znodes)}:
                for path, znode in znodes.items():
                    match znode:
                        case [_, _, _, _, _, _, str(owner), *_] if owner in left:
                            servers.setdefault((path, owner), []).append(node)
    for (path, owner), nodes in list(servers.items())[:_MAX_LEFTOVERS]:
        yield (
            f"When the run ended, {join_with_conjunction(nodes, 'and')} still had the ephemeral "
            f"znode {path} of session {owner}, which its client had left at "
            f"{format_time(left[owner])}."
        )


def _abandons_session(op: Op) -> bool:
    return op.f == "session" and op.value == "closed"


def _find_expiry(
    last_contact: Nanos, faults: Sequence[FaultInterval], timeout: Nanos, grace_period: Nanos
) -> Nanos:
    expiry = last_contact + timeout
    for fault in faults:
        if last_contact <= fault.end and fault.start <= expiry:
            expiry = max(expiry, fault.end + grace_period + timeout)
    return expiry


def find_exempt_spans(
    history: History,
    key: Any,
    session_timeout: Nanos,
    grace_period: Nanos,
    *,
    allow_orphans: bool = False,
) -> list[Interval]:
    """Return the periods in which a lock, election or barrier is allowed to stall.

    Progress at `key` is not required during a fault, or within `session_timeout` of a client crash.
    Each period is extended by `grace_period`. With `allow_orphans`, a session that its client
    abandoned counts as a crash.

    A fault also prolongs the period after a crash, because a new ZooKeeper leader restarts the
    timeout of every session.
    """
    faults = find_fault_intervals(history)
    spans = [(fault.start, fault.end + grace_period) for fault in faults]
    name = value_key(key)
    for op in history.ops:
        abandoned = allow_orphans and _abandons_session(op)
        crashed = op.is_client and op.type == INFO and value_key(op.key) == name
        if not abandoned and not crashed:
            continue
        expiry = _find_expiry(op.time, faults, session_timeout, grace_period)
        spans.append((op.time - session_timeout, expiry + grace_period))
    return merge_intervals(spans)
