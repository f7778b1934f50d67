"""Give the verdict on recovery, from the report of the service check and from the ledger.

The rules are in docs/recovery.md.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.run.overload import LoadEvidence
from weaklink.checker.run.slowness import explain_slowness
from weaklink.harness.analysis.backlogs import find_backlog
from weaklink.harness.analysis.ledger import LedgerEntry, RequestLedger, get_ledger
from weaklink.harness.analysis.outages import find_failure_series
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import Outcome, is_local, may_block
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.interfaces.service_check import (
    MIN_FAILURES,
    MIN_RECOVERY_TIME,
    SERVICE_TIMEOUT,
    RecoveryRule,
    RunStage,
    ServiceFailure,
    ServiceSymptom,
)
from weaklink.nemesis.catalog import NodeEffect
from weaklink.nemesis.recorded.absent_nodes import (
    find_exempt_nodes,
    find_last_member_change,
    find_stopped_nodes,
)
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.episodes import find_episodes
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals, nemesis_events

RecoveryProblem = Violation | Finding | Gap

MORE_REQUESTS_REMEDY = (
    "Leave more time before the first fault and after the last, for example with `at: 5s` and "
    "`duration: 1s` on the fault and `time_limit: 60s` in the plan. If an operation is rare, "
    "increase its `weight` or the plan's `rate`."
)
_QUEUED_ACQUIRES_REMEDY = (
    "Use an `acquire` that answers at once if the lock is taken, or raise the system's `timeout`."
)
_SMOKE_REMEDY = "Run the plan with `--smoke` to see each request and its response."


class RecoveryVerdict:
    """Applies the rules for recovery to a history that has a service check.

    Args:
        history: The history.
        limit: The time allowed for recovery, in nanoseconds.
        data: The check's result data, to which the evidence is added.
        allow_late_recovery: Whether a recovery after `limit` is only a warning.
    """

    def __init__(
        self, history: History, limit: Nanos, data: dict[str, Any], *, allow_late_recovery: bool
    ) -> None:
        self._history = history
        self._limit = limit
        self._data = data
        self._allow_late_recovery = allow_late_recovery
        self._ledger = get_ledger(history)
        self._report = self._ledger.report
        self._stopped_nodes = find_stopped_nodes(history)
        self._faults = _end_final_kills(history, self._stopped_nodes)
        last_change = find_last_member_change(history)  # A heal that fails is repeated.
        self._faults_end = max([last_change, *(fault.end for fault in self._faults)])
        # The limit counts from when the last message or sync that a fault had delayed was due.
        self._healed_at = max([last_change, *(fault.delays_end for fault in self._faults)])
        exempt = find_exempt_nodes(history)
        self._requests = [
            request
            for request in self._ledger.requests
            if request.end >= self._faults_end and request.stage is not RunStage.BASELINE
            if request.is_served or request.node not in exempt
        ]

    def find_lasting_problem(self, *, has_hidden_backlogs: bool) -> RecoveryProblem | None:
        """Return the verdict on a failure of the service check or of a final read, if any.

        `has_hidden_backlogs` says that a limited bandwidth may have caused one without a trace.
        """
        if gap := find_unhealed_fault(self._faults, self._data):
            return gap
        failure = self._report.failure or self._find_failed_final_read()
        if failure is None:
            return None
        if failure.symptom is ServiceSymptom.NOT_REPEATED:
            reason = f"no `{failure.operation}` succeeded after the last fault"
            return report_unchecked_recovery(reason, MORE_REQUESTS_REMEDY, self._data)

        request = _find_request(self._ledger, failure)
        message = _describe_failure(self._ledger, failure)
        if damaged := self._list_failing_damaged_nodes():
            return explain_outage_after_corruption(message, damaged)
        if request and (backlog := find_backlog(self._history, request.start, request.end)):
            return FindingCode.CLUSTER_OVERLOADED.finding(
                f"{message}; the cause may be overload, because {backlog}", time_ns=request.start
            )
        if request and has_hidden_backlogs:
            return FindingCode.CLUSTER_OVERLOADED.finding(
                f"{message}; the cause may be the limited bandwidth, whose queues only a "
                "simulated run measures",
                time_ns=request.start,
            )
        if request and (slowness := explain_slowness(self._ledger, failure, request, message)):
            return slowness
        if request and (doubt := self._find_doubt(failure, request)):
            reason, remedy = doubt
            return FindingCode.RECOVERY_NOT_OBSERVED.finding(
                f"{message}, but {reason}", remedy=remedy, operations=failure.operation
            )
        return self._make_violation(failure, request, message)

    def _find_failed_final_read(self) -> ServiceFailure | None:
        """Return a final read that never succeeded, unless a node left it to another."""
        reads = [
            request
            for request in self._requests
            if request.stage is RunStage.FINAL_READS
            if request.call.invoke.node or is_read(request.call.invoke)
        ]
        if all(read.outcome is Outcome.OK for read in reads):
            return None
        # A system may answer with any error for a key that was never written.
        known_keys = {str(request.key) for request in self._ledger.requests if request.call.is_ok}
        # The reads may have been abandoned before each had its retries.
        dead_routes = {
            series[0].route
            for series, end in find_failure_series(reads, lambda read: read.route)
            if end is None and len(series) >= MIN_FAILURES
        }
        by_object = group_by(
            reads, lambda read: (read.operation, str(read.key), str(read.call.invoke.value))
        )
        for (operation, key, _), attempts in by_object.items():
            by_node = group_by(attempts, lambda read: read.call.invoke.node)
            is_partial = any(sent[-1].call.is_ok for sent in by_node.values())
            failed = [
                sent[-1]
                for sent in by_node.values()
                if key in known_keys
                and (len(sent) >= MIN_FAILURES or sent[-1].route in dead_routes)
                if not any(read.call.is_ok for read in sent[-MIN_FAILURES:])
                if not (is_partial and self._ledger.is_refusal(sent[-1]))
            ]
            if failed:
                nodes = tuple(sorted(read.node for read in failed))
                index = failed[0].call.invoke.index
                return ServiceFailure(
                    ServiceSymptom.ERROR,
                    operation,
                    nodes,
                    index,
                    is_partial=is_partial,
                    serves_other_keys=not is_partial and any(read.call.is_ok for read in reads),
                )
        return None

    def _list_failing_damaged_nodes(self) -> list[str]:
        """Return the damaged nodes, except those that served all their final reads themselves."""
        reads = group_by(self._ledger.select(RunStage.FINAL_READS), lambda read: read.node)
        return sorted(
            node
            for node in DamagedNodes(self._history).list_at()
            if node not in reads
            or not all(read.is_served and read.call.served_by in ("", node) for read in reads[node])
        )

    def _find_doubt(self, failure: ServiceFailure, request: LedgerEntry) -> tuple[str, str] | None:
        """Return why a failure may not be the system's fault, and the remedy."""
        if failure.detail and self._report.lease:
            return failure.detail, _QUEUED_ACQUIRES_REMEDY
        if failure.detail:
            return failure.detail, "If the lock expires, set the workload's `lease`."
        if self._stopped_nodes:
            names = ", ".join(sorted(self._stopped_nodes))
            return (
                f"the system may need {names}, which crashed and did not return",
                f"If it should work without {names}, this is a bug. Otherwise, set "
                "`excluded_episodes: {crash: REASON}`.",
            )
        if (
            self._healed_at > self._faults_end
            and request.start < self._healed_at + MIN_RECOVERY_TIME
        ):
            needed_s = math.ceil((self._healed_at - self._faults_end + MIN_RECOVERY_TIME) / SECOND)
            return (
                "the delay outlasts its healing: messages or syncs were held until "
                f"{format_duration(self._healed_at)}",
                f"Shorten the fault's `delay`, or wait for it with `recovery_time: {needed_s}s`.",
            )
        peers = [other for other in self._ledger.requests if other.operation == request.operation]
        successes = [other.end for other in peers if other.call.is_ok]
        if not successes and failure.symptom is not ServiceSymptom.NO_EFFECT:
            return f"no `{request.operation}` succeeded in the whole run", _SMOKE_REMEDY
        if failure.is_intermittent and (codes := self._list_errors_before_faults()):
            refusals = sorted({*codes, *self._report.declared_refusals, request.code})
            return (
                "requests also fail without a fault",
                f"If a healthy node may give these errors, set `refusals: [{', '.join(refusals)}]` "
                "in the plan.",
            )
        return None

    def _list_errors_before_faults(self) -> set[str]:
        """Return the errors that a node gave before any fault, for an operation it had served."""
        first_fault = min((fault.onset for fault in self._faults), default=math.inf)
        served = set()
        codes = set()
        for request in self._ledger.requests:
            route = (request.operation, request.route)
            if request.call.is_ok:
                served.add(route)
            elif route in served and request.end < first_fault:
                if request.outcome.is_failure or request.code in self._report.declared_refusals:
                    codes.add(request.code)
        return codes

    def _make_violation(
        self, failure: ServiceFailure, request: LedgerEntry | None, message: str
    ) -> Violation:
        if failure.symptom is ServiceSymptom.UNHEALTHY:
            code = FindingCode.NODE_UNHEALTHY
        elif failure.symptom is ServiceSymptom.NO_EFFECT:
            code = FindingCode.WRITE_WITHOUT_EFFECT
        elif failure.serves_new_clients:
            code = FindingCode.CLIENT_STUCK
        elif failure.is_intermittent:
            code = FindingCode.SUCCESS_RATE_COLLAPSED
        elif failure.serves_other_keys:
            code = FindingCode.KEY_UNAVAILABLE
        elif failure.is_partial:
            code = FindingCode.NODE_STOPPED_SERVING
        else:
            code = FindingCode.SERVICE_STOPPED

        name = "never recovered" if self._faults else "stopped working"
        subject = "the clients" if failure.serves_new_clients else "the system"
        context = "there was no fault"
        if self._faults:
            context = f"the last fault ended at {format_duration(self._faults_end)}"
        if request and (abandon := _find_abandoned_lease(self._history, request)):
            abandoned_at = format_duration(round(abandon.invoke.time, -8))
            message = f"the lease that was abandoned at {abandoned_at} never expired, and {message}"
        fields = {
            "operations": failure.operation or None,
            "nodes": list(failure.nodes),
            "key": None if request is None or request.key is UNSET else str(request.key),
            "time_ns": self._faults_end if request is None else self._find_onset(request),
            "after_faults": bool(self._faults),
        }
        rule = code.rule.reword(label=name, headline=f"{subject} {name}: {message}")
        if failure.is_intermittent and request and request.outcome is Outcome.ERROR:
            context += f". {_suggest_refusal(request)}"
        return Violation(rule, f"{message}; {context}", fields=fields)

    def _find_onset(self, request: LedgerEntry) -> Nanos:
        """Return when the operation began to fail at the request's node, for its key or for all."""
        first = request
        has_other_success = False
        is_refused = self._ledger.is_refusal(request)  # Otherwise, a refusal was a sign of health.
        for other in reversed(self._ledger.requests):
            is_peer = (other.operation, other.route) == (request.operation, request.route)
            if not is_peer or other.start > request.start:
                continue
            if other.key == request.key:
                if other.call.is_ok or (self._ledger.is_refusal(other) and not is_refused):
                    break
                first = other
                has_other_success = False
            elif other.call.is_ok:
                has_other_success = True
            elif not has_other_success:
                first = other
        return first.end

    def find_hung_request(
        self, *, clients_retry: bool, has_capacity_limit: bool
    ) -> Violation | None:
        """Return the violation of a request that stayed pending although all faults had ended.

        Args:
            clients_retry: Whether clients repeat a request that a fault has lost.
            has_capacity_limit: Whether the clients can overload a healthy system.
        """
        limit = SERVICE_TIMEOUT if self._allow_late_recovery else self._limit
        load = LoadEvidence(self._requests, self._healed_at, limit) if has_capacity_limit else None
        for request in self._requests:
            start = max(request.start, self._healed_at)
            if request.end - start <= limit or may_block(request.call.invoke):
                continue
            if request.stage is RunStage.FINAL_READS and request.is_served:
                continue  # It may have drained a long queue.
            if load and load.may_explain(request):
                continue
            if clients_retry or request.start >= self._healed_at:
                message = (
                    f"{_describe_request_and_node(request)} hung for "
                    f"{format_duration(request.end - start)} from {format_duration(start)}, "
                    f"without an active fault; the limit is {format_duration(limit)}"
                )
                fields = {"time_ns": start, "duration_ns": request.end - start, "limit_ns": limit}
                rule = FindingCode.REQUEST_HUNG.rule.reword(headline=message)
                return Violation(rule, message, fields=fields)
        return None

    def time_episodes(self) -> Violation | None:
        """Note the slowest recovery from an episode, and return a violation if it came too late."""
        recoveries = [
            (episode.outcome.recovery_time, episode.outcome.healed_at, episode.label)
            for episode in find_episodes(self._history)
            if episode.outcome and episode.outcome.recovery_time is not None
        ]
        recovery_ns, healed_at, label = max(recoveries, default=(0, 0, ""))
        if recovery_ns <= self._limit + self._report.lease:
            return None
        message = (
            f"recovered {format_duration(round(recovery_ns, -8))} after the episode {label}, "
            f"{self._describe_excess()}"
        )
        return self._report_late_recovery(message, healed_at, recovery_ns)

    def time_recovery(self) -> Violation | None:
        """Add the evidence of a recovery, and return a violation if it came too late."""
        data = self._data
        resumed = self._faults_end
        late: list[tuple[Nanos, str]] = []
        for start, failures, end, scope in self._list_interruptions():
            if len(failures) >= MIN_FAILURES and failures[-1] > start + self._limit:
                late.append((end, scope))
            elif start == self._healed_at:
                resumed = max(resumed, end)
        for start, end in self._report.setbacks:
            if end > max(start, self._healed_at) + self._report.lease + self._limit:
                late.append((end, "the service check"))
        resumed = max([resumed, self._find_first_successes(), *(end for end, _ in late)])
        recovery_ns = resumed - self._faults_end
        duration = format_duration(round(recovery_ns, -8 if recovery_ns > SECOND else -6))

        data["evidence"] = "no faults to recover from"
        if self._faults:
            data["recovery_ns"] = recovery_ns
            data["evidence"] = f"recovered {duration} after the last fault"
            data["evidence"] += describe_slow_healing(self._history, self._faults_end)
        data["evidence"] += self._describe_rule()
        if not late:
            return None

        limit = format_duration(self._limit)
        scope = max(late)[1]
        if not self._faults:
            data["warning"] = (
                f"{scope} failed for more than {limit} without a fault, until {duration}. To make "
                "this a failure, set `limits`"
            )
            return None
        message = f"recovered after {duration}, {self._describe_excess()} (late for {scope})"
        return self._report_late_recovery(message, self._faults_end, recovery_ns)

    def _describe_excess(self) -> str:
        limit = format_duration(self._limit)
        return (
            f"which is slow (over {limit})"
            if self._allow_late_recovery
            else f"over the limit of {limit}"
        )

    def _report_late_recovery(
        self, message: str, healed_at: Nanos, recovery_ns: Nanos
    ) -> Violation | None:
        """Return the violation of a declared limit. Without one, only add a warning."""
        if self._allow_late_recovery:
            self._data["warning"] = (
                f"{message}. To make this a failure, add `recovery_time` to the plan"
            )
            return None
        message = f"the system {message}"
        rule = FindingCode.RECOVERED_LATE.rule.reword(headline=message)
        fields = {"time_ns": healed_at, "duration_ns": recovery_ns, "limit_ns": self._limit}
        return Violation(
            rule, f"{message}. Increase `recovery_time` if that is acceptable", fields=fields
        )

    def _find_first_successes(self) -> Nanos:
        """Return when the system had served a request, and each operation that it kept rejecting.

        Rejections under contention may be right, so they change only the figure.
        """
        sent = [request for request in self._requests if request.start >= self._faults_end]
        served = [request for request in sent if request.is_served]
        times = [min((request.end for request in served), default=0)]
        for requests in group_by(served, lambda request: request.operation).values():
            rejected = list(takewhile(lambda request: not request.call.is_ok, requests))
            if MIN_FAILURES <= len(rejected) < len(requests):
                times.append(rejected[-1].end)
        return max(times)

    def _list_interruptions(self) -> Iterator[tuple[Nanos, list[Nanos], Nanos, str]]:
        """Yield each series of failures after the faults that ended.

        Yields:
            When its limit begins, when each failed request was sent, when it ended, and what it
            affected. The limit begins at the healing, unless that thing was served in between.
        """
        sent = [request for request in self._requests if request.start >= self._faults_end]
        for by_route in group_by(sent, lambda request: (request.operation, request.route)).values():
            for series, end in find_failure_series(by_route, lambda request: None):
                if end is None:
                    continue
                times = [request.start for request in series]
                start = max(times[0], self._healed_at)
                # A connection that a fault has broken fails once, however much later it is used.
                is_prompt = times[0] < self._healed_at + SECOND
                if series[0] is by_route[0] and (is_prompt or times[-1] > times[0] + SECOND):
                    start = self._healed_at
                yield start, times, series[-1].end, f"`{end.operation}` through {end.node}"
        with_key = [
            request
            for request in sent
            if request.key is not UNSET and request.stage is not RunStage.FINAL_READS
        ]
        # A node that cannot reach one shard serves other keys, and other nodes serve that key.
        for describe in (_describe_request, _describe_request_and_node):
            for series, end in find_failure_series(with_key, describe):
                if end is not None:
                    times = [request.start for request in series]
                    is_prompt = times[0] < self._healed_at + SECOND
                    start = self._healed_at if is_prompt else times[0]
                    yield start, times, series[-1].end, describe(end)

    def _describe_rule(self) -> str:
        if self._report.rule is RecoveryRule.REPETITION:
            return "; for this workload, that means only that each operation succeeded again"
        allowed = [
            f"{' or '.join(map(_quote_error, codes))} for `{name}`"
            for name, codes in self._report.measured_refusals.items()
        ]
        text = "; a final series of test requests succeeded"
        if allowed:
            text += (
                ". These errors were ignored, because some nodes gave them even before any fault: "
                f"{', '.join(allowed)}"
            )
        return text

    def find_silent_node(self) -> Gap | None:
        """Return the gap of a node that does not serve, and that may not be meant to."""
        has_sequence = self._report.rule is RecoveryRule.SEQUENCE
        stage = RunStage.SERVICE_CHECK if has_sequence else RunStage.WORKLOAD
        sent = [request for request in self._requests if request.stage is stage]
        for series, end in find_failure_series(
            sent, lambda request: (request.operation, request.route)
        ):
            last = series[-1]
            if has_sequence:
                measured = self._report.measured_refusals.get(last.operation, ())
                is_silent = last.outcome is Outcome.NO_ANSWER and last.code in measured
            else:
                is_silent = len(series) >= MIN_FAILURES and not last.call.invoke.node
            if end is None and is_silent:
                return Gap(
                    GapCode.NODE_NOT_SERVING,
                    f"{last.node} does not serve `{last.operation}` (last error: {last.code}), and "
                    "the run does not show whether it is meant to",
                    f"Look for the cause in the log of {last.node}. {_suggest_refusal(last)}",
                )
        return None


def explain_failed_baseline(ledger: RequestLedger) -> Violation | Finding:
    """Return the verdict on a system that did not work even before the workload."""
    failure = ledger.report.baseline_failure
    assert failure is not None
    message = _describe_failure(ledger, failure)
    if failure.symptom is ServiceSymptom.NO_EFFECT:
        rule = FindingCode.WRITE_WITHOUT_EFFECT.rule.reword(headline=message)
        fields = {"operations": failure.operation, "after_faults": False}
        return Violation(rule, f"{message}; there was no fault", fields=fields)
    remedy = _SMOKE_REMEDY
    if failure.is_new_key:
        remedy = (
            "The first key worked. If the system cannot create keys, set `writes_per_key: "
            "unlimited` in the workload."
        )
    return FindingCode.BASELINE_FAILED.finding(
        f"the first requests did not work, so nothing was tested: {message}",
        remedy=remedy,
        operation=failure.operation,
    )


def _find_abandoned_lease(history: History, request: LedgerEntry) -> Call | None:
    """Return the `abandon` of the last holder of a lock, if `request` found the lock busy."""
    if request.call.invoke.f != "acquire" or request.outcome is not Outcome.REJECTED:
        return None
    for call in reversed(history.calls):
        if call.invoke.key == request.key and (call.is_ok or call.invoke.f == "abandon"):
            return None if call.is_ok else call
    return None


def _find_request(ledger: RequestLedger, failure: ServiceFailure) -> LedgerEntry | None:
    matches = (entry for entry in ledger.requests if entry.call.invoke.index == failure.request)
    return next(matches, None)


def _quote_error(code: str) -> str:
    """Quote an error as the server named it, without the prefix from `identify_error`."""
    return f"`{code.removeprefix('refused-')}`"


def _suggest_refusal(request: LedgerEntry) -> str:
    return f"If a healthy node may give this error, add `refusals: [{request.code}]` to the plan."


def _describe_request(request: LedgerEntry) -> str:
    noun = "set" if request.operation == "elements" else "key"  # Each key is a separate set.
    key = "" if request.key is UNSET else f" for {noun} {request.key}"
    return f"the `{request.operation}` request{key}"


def _describe_request_and_node(request: LedgerEntry) -> str:
    return f"{_describe_request(request)} through {request.node}"


def _describe_failure(ledger: RequestLedger, failure: ServiceFailure) -> str:
    nodes = join_with_conjunction(list(failure.nodes), "and")
    request = _find_request(ledger, failure)
    if request is None:
        return f"{nodes} did not pass the health check: {failure.detail}"
    subject = _describe_request(request)
    if request.key is UNSET and request.call.invoke.value is not None:
        subject += f" {format_value(request.call.invoke.value, 100)}"
    subject += f" through {nodes}"
    time = format_duration(round(request.end, -8))
    error = request.call.last_op.error
    response = ": ".join(map(str, error)) if isinstance(error, list | tuple) else str(error)
    if request.call.is_ok:
        response = format_value(request.call.result)
    response = truncate_middle(response.strip(), 200)

    if failure.symptom is ServiceSymptom.NO_EFFECT:
        write = next(
            other
            for other in reversed(ledger.requests)
            if other.end <= request.start
            and other.call.is_ok
            and not is_local(other.call.invoke)
            and other.operation != request.operation
        )
        return (
            f"{_describe_request(write)} was acknowledged at "
            f"{format_duration(round(write.end, -6))}, but {subject} still showed no effect at "
            f"{time} ({response})"
        )
    if failure.serves_new_clients:
        return f"{subject} still failed at {time} ({response}), but a new client was served"
    if failure.is_intermittent:
        return f"{subject} still failed now and then at {time} ({response})"
    if failure.symptom is ServiceSymptom.REFUSED and failure.is_partial:
        return (
            f"{subject} was still refused at {time} ({response}), so fewer nodes serve than before"
        )
    if failure.extended_timeout:
        waited = format_duration(failure.extended_timeout)
        response += f", and no answer within {waited} without other load"
    others = ", while other nodes served it" if failure.is_partial else ""
    return f"{subject} still failed at {time} ({response}){others}"


def _end_final_kills(history: History, stopped_nodes: set[str]) -> list[FaultInterval]:
    """Return a history's faults. A kill of `stopped_nodes` ends with the others of its episode."""
    faults = find_fault_intervals(history)
    episodes = find_episodes(history) if stopped_nodes else []
    if not episodes or episodes[-1].outcome is None:
        return faults
    healed_at = episodes[-1].outcome.healed_at
    return [
        replace(fault, end=healed_at, ended=True)
        if not fault.ended and stopped_nodes.intersection(fault.nodes)
        else fault
        for fault in faults
    ]


def find_unhealed_fault(faults: Sequence[FaultInterval], data: dict[str, Any]) -> Gap | None:
    """Return the gap of a fault that never ended, and note it in the check's `data`."""
    for fault in faults:
        if not fault.ended:
            remedy = "Give the fault a `duration`, such as `duration: 1s`, and let the run finish."
            return report_unchecked_recovery(f"the fault `{fault.name}` never ended", remedy, data)
    return None


def report_unchecked_recovery(reason: str, remedy: str, data: dict[str, Any]) -> Gap:
    """Return the gap of a recovery that could not be checked, and note it in the check's `data`."""
    data["evidence"] = f"not checked, because {reason}"
    return Gap(GapCode.RECOVERY_NOT_CHECKED, f"recovery was {data['evidence']}", remedy)


def describe_slow_healing(history: History, faults_end: Nanos) -> str:
    """Mention a slow restart, which counts as part of its fault and not of the recovery."""
    for event in nemesis_events(history):
        duration = faults_end - event.invoked_at
        if event.state == "healed" and event.completed_at == faults_end and duration > SECOND:
            time = format_duration(round(duration, -8))
            if event.type.node_effect in (NodeEffect.DOWN, NodeEffect.RESTARTED):
                return f", not counting {time} for restarting the nodes"
            return f", not counting {time} for undoing that fault"
    return ""


def explain_outage_after_corruption(symptom: str, nodes: Sequence[str]) -> Finding:
    names = ", ".join(nodes)
    return FindingCode.OUTAGE_AFTER_CORRUPTION.finding(
        f"{symptom}, possibly because {names} refused to use damaged files",
        remedy=f"If the system should work without {names}, this is a bug. Otherwise, add "
        "`allow_outage: true` to the `corrupt-file` fault.",
        nodes=list(nodes),
    )
