"""The ledger of a history: each request, with its node, its stage and its outcome.

Latency, throughput, outages, `limits`, thresholds and the verdict on recovery are queries on the
ledger, so they agree about every request. docs/experiments.md defines the outcomes.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from typing import Any
from weakref import WeakKeyDictionary

from msgspec import Struct, ValidationError, convert

from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import (
    Outcome,
    classify_operation,
    classify_outcome,
    identify_error,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.service_check import (
    SERVICE_REPORT_F,
    STAGE_F,
    RunStage,
    ServiceReport,
)
from weaklink.nemesis.recorded.episodes import EPISODE_START_F


class LedgerEntry(Struct, gc=False):
    """A request that a client sent. Only `RequestLedger` changes it.

    Attributes:
        call: The invocation and the completion.
        start: When it was sent.
        end: When it completed, or else the end of the history.
        operation: Its kind, from `classify_operation`.
        node: The node that it names, or else that of its client, or else "".
        stage: Why it was sent.
        outcome: How it ended.
        is_served: Whether the outcome is `OK` or `REJECTED`.
        has_alternative: Whether it was not served, but another node may have served it then.
        episode: How many episodes had begun when it was sent.
    """

    call: Call
    start: Nanos
    end: Nanos
    operation: str
    node: NodeId
    stage: RunStage
    outcome: Outcome
    is_served: bool
    has_alternative: bool = False
    episode: int = 0

    @property
    def key(self) -> Any:
        """The request's key, or UNSET."""
        return self.call.invoke.key

    @property
    def code(self) -> str:
        """The error code, from `identify_error`."""
        return identify_error(self.call.last_op)

    @property
    def route(self) -> tuple[NodeId, bool]:
        """The node, and whether the request names it. Otherwise the client may fail over."""
        return self.node, bool(self.call.invoke.node)


class RequestLedger:
    """The requests of one history. Use `get_ledger`, which builds it only once.

    Attributes:
        requests: The requests that were sent, in the order of their invocations.
        report: What the service check recorded. Its rule is `NONE` if the history has no check.
        workload_start: The end of the baseline, or 0. The plan's times count from then.
    """

    def __init__(self, history: History) -> None:
        self.report = read_service_report(history)
        self.workload_start = find_workload_start(history)
        marks = [op for op in history.observations(STAGE_F) if op.value in tuple(RunStage)]
        stage_starts = [mark.index for mark in marks]
        stages = [RunStage.WORKLOAD, *(RunStage(mark.value) for mark in marks)]
        episode_starts = [op.index for op in history.observations(EPISODE_START_F)]

        self.requests: list[LedgerEntry] = []
        by_operation = defaultdict[str, list[LedgerEntry]](list)
        for call in history.calls:
            invocation = call.invoke
            completion = call.completion
            outcome = classify_outcome(completion or invocation)
            if outcome is Outcome.NOT_SENT:
                continue
            request = LedgerEntry(
                call,
                invocation.time,
                completion.time if completion else history.end_time,
                classify_operation(invocation),
                self.report.find_node(invocation),
                stages[bisect_right(stage_starts, invocation.index)],
                outcome,
                outcome.is_served,
                episode=bisect_right(episode_starts, invocation.index),
            )
            self.requests.append(request)
            by_operation[request.operation].append(request)
        for requests in by_operation.values():
            self._find_alternatives(requests)

    def select(self, *stages: RunStage) -> list[LedgerEntry]:
        """Return the requests of some stages."""
        return [request for request in self.requests if request.stage in stages]

    def is_refusal(self, request: LedgerEntry) -> bool:
        """Return whether a request's error is a known refusal, even if no other node served."""
        return self.report.is_refusal(request.operation, request.code)

    def _find_alternatives(self, requests: Sequence[LedgerEntry]) -> None:
        """Tell the failures of single nodes from those of the system, for one kind of operation.

        The system was down from the first failure at the node that had served last, until the last
        failure at the node that served next. A refusal in that time is an error, because a cluster
        without a leader does not serve.
        """
        for ordered in (requests, reversed(requests)):
            server = None
            for request in ordered:
                if request.is_served:
                    server = request
                elif server is None or request.route == server.route:
                    server = None
                else:
                    request.has_alternative = True

        for request in requests:
            if request.has_alternative and self.is_refusal(request):
                # A node that does not answer refuses only if the plan says so.
                is_declared = request.code in self.report.declared_refusals
                if is_declared or request.outcome is Outcome.ERROR:
                    request.outcome = Outcome.REFUSED


_LEDGERS: WeakKeyDictionary[History, RequestLedger] = WeakKeyDictionary()


def get_ledger(history: History) -> RequestLedger:
    """Return the ledger of a history."""
    if history not in _LEDGERS:
        _LEDGERS[history] = RequestLedger(history)
    return _LEDGERS[history]


def read_service_report(history: History) -> ServiceReport:
    """Return the report of the service check, or an empty one if the history has none."""
    for event in history.observations(SERVICE_REPORT_F):
        try:
            return convert(event.value, ServiceReport)
        except ValidationError:
            continue  # Another tool's history may use the same name.
    return ServiceReport()


def find_workload_start(history: History) -> Nanos:
    """Return when the baseline had passed, or 0 if it did not, or if the run has none."""
    marks = history.observations(STAGE_F)
    return next((mark.time for mark in marks if mark.value == RunStage.WORKLOAD), 0)


def find_interruptions(history: History) -> list[tuple[Nanos, Nanos]]:
    """Return the periods in which the workload rested for the checks between two episodes."""
    interruptions = []
    start = None
    for mark in history.observations(STAGE_F):
        if mark.value == RunStage.SERVICE_CHECK and start is None:
            start = mark.time
        elif mark.value == RunStage.WORKLOAD and start is not None:
            interruptions.append((start, mark.time))
            start = None
    return interruptions


def find_stragglers(history: History) -> set[int]:
    """Return the indices of the requests for which an episode waited, although service went on.

    Before the checks of an episode, the workload sends nothing until its last request has ended. A
    request that a fault has lost then looks like an outage, but a later one of its kind was served.
    """
    if not history.observations(EPISODE_START_F):
        return set()
    stops = [op.time for op in history.observations(STAGE_F) if op.value == RunStage.SERVICE_CHECK]
    last_served: dict[tuple[int, str], Nanos] = {}
    waiting = []
    for request in get_ledger(history).select(RunStage.WORKLOAD):
        stop = bisect_left(stops, request.start)
        if stop < len(stops) and request.end > stops[stop]:
            waiting.append((stop, request))
        elif request.is_served:
            last_served[stop, request.operation] = request.start
    return {
        request.call.invoke.index
        for stop, request in waiting
        if last_served.get((stop, request.operation), 0) > request.start
    }


def list_workload_calls(history: History) -> list[Call]:
    """Return the calls that can show that a run tested anything: all but the service check's."""
    requests = get_ledger(history).select(RunStage.WORKLOAD, RunStage.FINAL_READS)
    return [request.call for request in requests]
