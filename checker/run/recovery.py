"""Compare the outcomes of each operation before the faults with those afterwards.

`RecoveryAnalysis` applies the rule in `disruptions.py` to groups of requests. The checker uses it
for its verdict, and `RecoveryWatcher` to decide how long clients continue. The semantics are under
"Recovery after faults" in docs/reference/checkers.md.
"""

from __future__ import annotations

import math
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, IntEnum, auto
from functools import cached_property
from itertools import groupby

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.intervals import merge_intervals
from weaklink.checker.base.op_queries import group_by
from weaklink.checker.run.disruptions import (
    ALL,
    ANY,
    MIN_FAILURES,
    SIGNIFICANCE,
    OutcomeStandard,
    find_bad_periods,
)
from weaklink.checker.run.value_references import (
    ValueReference,
    find_value_references,
    scalar_fields,
)
from weaklink.harness.analysis.damaged_nodes import DamagedNodes
from weaklink.harness.analysis.fault_intervals import (
    find_disturbed_periods,
    find_fault_intervals,
    find_upgraded_periods,
    nemesis_events,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.client.served import (
    is_access_denied,
    is_outage_error,
    is_served,
    is_server_error,
    may_block,
    was_sent,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op, ProcessId
from weaklink.harness.history.operation_report import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION

MIN_SAMPLE = 3  # The fewest requests that show how something usually behaves.
FULL_SAMPLE = 60  # This sample misses an error rate of 10% in one of 500 runs.
SAMPLE_TIME = 10 * SECOND  # How long after the limit clients try to reach `FULL_SAMPLE`.
# How many of the latest requests show the current failure rate. A system that lost everything ends
# with about this many records, so the number must not be a common page size.
RECENT_REQUESTS = 33
_RECENT_TOLERANCE = 1.5  # By what factor that rate may exceed the one before the faults.
_MAX_USUAL_SHARE = 0.9  # Even a system that never failed before may lose a few requests.
_NO_NEW_ERRORS = OutcomeStandard(ALL, ALL, MIN_SAMPLE, min_duration=0)


class ClientPlacement(Struct, frozen=True):
    """The assignment of client threads to nodes: thread i uses `nodes[i % len(nodes)]`."""

    nodes: Sequence[NodeId] = ()
    threads: int = 0

    def find_node(self, invocation: Op) -> NodeId:
        """Return the node that a request names, or else that of its client, or else ""."""
        if invocation.node or not (self.nodes and self.threads):
            return invocation.node or ""
        assert isinstance(invocation.process, int)
        return self.nodes[invocation.process % self.threads % len(self.nodes)]

    def is_sent_to_damaged_node(self, call: Call, damaged: DamagedNodes) -> bool:
        """Return whether a call was sent to a node while its files were damaged.

        A call that an intact replica redirected to such a node does not count.
        """
        if not damaged.periods:
            return False
        is_replica = call.served_by in ("", *self.nodes)
        node = self.find_node(call.invoke) if is_replica else call.served_by
        return node in damaged.list_at(call.end_time)


UNKNOWN_PLACEMENT = ClientPlacement()


class RequestGroup(Struct, frozen=True):
    """The requests of one operation type, node or key. An empty field matches all requests.

    If `created_before` is set, `key` is the name of a field. The group then has the requests in
    which that field refers to a value from before this time.
    """

    f: str = ""
    node: NodeId = ""
    key: str = ""
    created_before: Nanos | None = None


ALL_REQUESTS = RequestGroup()


class _Attempt(Struct, frozen=True, gc=False):
    """A request that a client sent, and its outcome. `node` is "" if it is not known."""

    invoke: Op
    completion: Op
    node: NodeId
    served: bool


class Symptom(Enum):
    """What went wrong in a disruption. Only custom operations have any but the first."""

    UNSERVED = auto()
    NEW_ERRORS = auto()
    ONLY_REJECTED = auto()
    REJECTED_BY_UPGRADE = auto()
    ERRORS_UNTIL_ROLLBACK = auto()


class Disruption(Struct, frozen=True):
    """A period in which a group of requests did worse than before the faults.

    Attributes:
        failures: The completions that had the symptom.
        attempts: The number of requests in the period.
        last_failure: When the last of them was sent.
        is_total: Whether all of the second half failed.
        is_over: Whether the group did well again afterwards.
        is_overdue: Whether the period demonstrably outlasted the time allowed for recovery.
        last_served: When the group was last served before the period or, if it is total, before
            its end. It is 0 if the group never was.
        next_served: When the group was served again, or 0.
    """

    symptom: Symptom
    group: RequestGroup
    failures: Sequence[Op]
    attempts: int
    last_failure: Nanos
    is_total: bool
    is_over: bool
    is_overdue: bool
    last_served: Nanos
    next_served: Nanos


class SampleDepth(IntEnum):
    """How much clients observe after the faults, if they meet no disruption."""

    OPERATIONS = auto()  # One served request of each operation.
    NODES = auto()  # The same at each node, and recent requests that do as well as before.
    SUSPECTS = auto()  # Also a full sample of each custom operation that has had a new error.
    FULL = auto()  # A full sample of every custom operation.
    AFTER_LIMIT = auto()  # A full sample after the limit, of each one that a fault has hit.


class RecoveryAnalysis:
    """Compares how requests were served before the first fault and after the last one.

    Args:
        calls: The clients' calls, in the order of their invocations.
        nemesis: A history with the events of the nemesis. All faults must have ended.
        placement: The node of each client.
        limit: The time allowed for recovery, in nanoseconds.

    Attributes:
        faults_end: When the last fault ended, or 0 if there were no faults.
    """

    def __init__(
        self, calls: Sequence[Call], nemesis: History, placement: ClientPlacement, limit: Nanos
    ) -> None:
        self._calls = calls
        self._nemesis = nemesis
        self._placement = placement
        self._limit = limit
        self._faults = find_fault_intervals(nemesis)
        self._faults_start = min((fault.start for fault in self._faults), default=sys.maxsize)
        self.faults_end = max((fault.end for fault in self._faults), default=0)
        damaged = DamagedNodes(nemesis)
        self._damaged_nodes = damaged.list_at()
        self._attempts: list[_Attempt] = []
        for call in calls:
            if call.completion is None or not was_sent(call.completion):
                continue
            served = is_served(call.completion)
            if served or not placement.is_sent_to_damaged_node(call, damaged):
                node = placement.find_node(call.invoke)
                self._attempts.append(_Attempt(call.invoke, call.completion, node, served))
        self._by_f = group_by(self._attempts, lambda attempt: attempt.invoke.f)
        # Failures before the first response belong to the start of the system.
        self._serving_since = next(
            (attempt.invoke.time for attempt in self._attempts if attempt.served), 0
        )

    @cached_property
    def disruptions(self) -> list[Disruption]:
        """The periods of unserved requests after the faults, those of the widest groups first."""
        if all(attempt.served for attempt in self._after(self._attempts)):
            return []
        found: list[Disruption] = []
        for group, attempts, standard in self._list_groups():
            is_comparable = len(self._before(attempts)) >= MIN_SAMPLE
            for disruption in self._compare(
                Symptom.UNSERVED, group, attempts, _is_unserved, standard, self.faults_end
            ):
                # Without a baseline, a low share or an idle node may be normal.
                needs_baseline = not disruption.is_total or (group.node and not group.key)
                is_overdue = disruption.is_overdue and (is_comparable or not needs_baseline)
                if self._has_tried_every_node(disruption, attempts):
                    found.append(replace(disruption, is_overdue=is_overdue))
        return [
            replace(disruption, is_over=True)
            if any(_ends_with(disruption, other) for other in found)
            else disruption
            for disruption in found
        ]

    def find_lasting_changes(self, *, allow_late_recovery: bool) -> Iterator[Disruption]:
        """Yield the errors and rejections of custom operations that are new, and did not stop."""
        deadline = self.faults_end + self._limit
        if allow_late_recovery:
            deadline = max([deadline, *(found.last_failure for found in self.disruptions)])
        upgraded = find_upgraded_periods(self._nemesis)
        rolled_back = [(start, end) for start, end in upgraded if end < sys.maxsize]
        comparisons = (
            (Symptom.NEW_ERRORS, _is_error_reply, [(deadline, sys.maxsize)]),
            (Symptom.REJECTED_BY_UPGRADE, _is_rejected_despite_login, upgraded),
            (Symptom.ERRORS_UNTIL_ROLLBACK, _is_unserved, rolled_back),
        )
        for f, attempts in self._by_f.items():
            yield from self._find_lasting_rejections(f)
            for symptom, has_symptom, periods in comparisons:
                is_bad = _unless_seen_in(self._before(attempts), has_symptom)
                lasting: list[Disruption] = []
                for start, end in periods:
                    sent = [attempt for attempt in attempts if attempt.completion.time < end]
                    found = self._compare(
                        symptom, RequestGroup(f), sent, is_bad, _NO_NEW_ERRORS, start + 1
                    )
                    lasting += [disruption for disruption in found if not disruption.is_over]
                if 2 * len(lasting) > len(periods):
                    yield lasting[-1]

    def list_unresolved(self) -> list[str]:
        """Return the custom operations whose errors have too few later requests for a verdict."""
        return sorted(
            f
            for f, attempts in self._by_f.items()
            if f in self._relapsed or (f in self._hit and not _count_served(self._after(attempts)))
            if len(self._after(attempts, self._limit)) < MIN_SAMPLE
        )

    def needs_requests(self, now: Nanos, depth: SampleDepth) -> bool:
        """Return whether a disruption continues, or the requests are too few to rule one out."""
        if any(not disruption.is_over for disruption in self.disruptions):
            return True
        if depth is SampleDepth.OPERATIONS or not self._faults:
            return False
        for group, attempts in self._group_by_node():
            is_awaited = not group.f and group.node not in self._damaged_nodes
            if is_awaited and not _count_served(self._after(attempts)):
                return True

        before = self._before(self._attempts)
        failure_rate = 1 - _count_served(before) / len(before) if before else 0
        recent = self._attempts[-RECENT_REQUESTS:]
        tolerated = math.ceil(RECENT_REQUESTS * failure_rate * _RECENT_TOLERANCE)
        if len(recent) - _count_served(recent) > tolerated:
            return True
        if depth is SampleDepth.NODES:
            return False
        return bool(self.list_unresolved()) or any(
            self._lacks_sample(f, now, depth) for f in self._by_f
        )

    def time_to_recover(self) -> Nanos | None:
        """Return the time from the end of the last fault until all disruptions were over.

        Returns None if no request was served after that fault.
        """
        last_failure = max(
            (disruption.last_failure for disruption in self.disruptions), default=self.faults_end
        )
        ends = [
            attempt.completion.time for attempt in self._after(self._attempts) if attempt.served
        ]
        if not ends:
            return None
        return (
            min((end for end in ends if end >= last_failure), default=last_failure)
            - self.faults_end
        )

    def is_upper_bound(self) -> bool:
        """Return whether the system may have recovered unobserved, while clients were idle."""
        after = self._after(self._attempts)
        return bool(after) and after[0].invoke.time - self.faults_end > SECOND

    def count_earlier_requests(self, f: str) -> int:
        """Return how many requests of an operation completed before the first fault."""
        return len(self._before(self._by_f[f]))

    def list_refusing_nodes(self) -> list[NodeId]:
        """Return the damaged nodes, except those that served all their requests after the limit."""

        def has_recovered(node: NodeId) -> bool:
            outcomes = [
                is_served(call.completion) and call.served_by in ("", node)
                for call in self._calls
                if call.completion is not None and was_sent(call.completion)
                if self._placement.find_node(call.invoke) == node
                if call.invoke.time > self.faults_end + self._limit
            ]
            return bool(outcomes) and all(outcomes)

        return sorted(node for node in self._damaged_nodes if not has_recovered(node))

    def _before(self, attempts: Sequence[_Attempt]) -> list[_Attempt]:
        started = _sent_since(attempts, self._serving_since)
        return [attempt for attempt in started if attempt.completion.time < self._faults_start]

    def _after(self, attempts: Sequence[_Attempt], delay: Nanos = 0) -> Sequence[_Attempt]:
        return _sent_since(attempts, self.faults_end + delay)

    def _compare(
        self,
        symptom: Symptom,
        group: RequestGroup,
        attempts: Sequence[_Attempt],
        is_bad: Callable[[_Attempt], bool],
        standard: OutcomeStandard,
        since: Nanos,
    ) -> Iterator[Disruption]:
        """Yield the periods since `since` in which a group's requests fell short of `standard`."""
        sent = _sent_since(attempts, since)
        times = [attempt.invoke.time for attempt in sent]
        outcomes = [not is_bad(attempt) for attempt in sent]
        for period in find_bad_periods(times, outcomes, standard, since, self._limit):
            start = period.start
            stop = period.stop
            is_total = not any(outcomes[(start + stop) // 2 : stop])
            earlier = attempts[: len(attempts) - len(sent) + (stop if is_total else start)]
            yield Disruption(
                symptom,
                group,
                failures=[attempt.completion for attempt in sent[start:stop] if is_bad(attempt)],
                attempts=stop - start,
                last_failure=times[stop - 1],
                is_total=is_total,
                is_over=period.is_over,
                is_overdue=period.is_overdue,
                last_served=max(
                    (attempt.completion.time for attempt in earlier if not is_bad(attempt)),
                    default=0,
                ),
                next_served=sent[stop].completion.time if stop < len(sent) else 0,
            )

    def _list_groups(self) -> Iterator[tuple[RequestGroup, Sequence[_Attempt], OutcomeStandard]]:
        """Yield each group that must be served, with its requests and its standard."""
        scopes: list[tuple[RequestGroup, Sequence[_Attempt]]] = [(ALL_REQUESTS, self._attempts)]
        scopes += [(RequestGroup(f), sent) for f, sent in self._by_f.items()]
        # An operation that never worked is not a matter of recovery.
        scopes = [
            (group, self._omit_misdirected(sent)) for group, sent in scopes if _count_served(sent)
        ]
        scopes += self._group_by_node()
        for group, attempts in scopes:
            yield group, attempts, self._require_half(attempts)

        for scope, attempts in scopes:
            peers = [*self._before(attempts), *self._after(attempts)] if self._faults else attempts
            if not (scope.f and _count_served(peers)):
                continue
            keys = self._group_by_key(scope, attempts)
            for group, sent in keys.items():
                # A key that was never written may be rejected as unknown.
                exists = any(
                    attempt.served or is_outage_error(attempt.completion) for attempt in sent
                )
                if exists and len(sent) - _count_served(sent) >= MIN_FAILURES:
                    usual = _estimate_usual_share(peers, self._after(sent), _is_unserved)
                    significance = SIGNIFICANCE / (len(keys) * len(sent))
                    yield group, sent, OutcomeStandard(usual, ANY, significance=significance)

    def _require_half(self, attempts: Sequence[_Attempt]) -> OutcomeStandard:
        """Require half of the share that was served before the faults, or any without faults."""
        if not self._faults or not _count_served(self._after(attempts)):
            return OutcomeStandard(_MAX_USUAL_SHARE, ANY)
        before = self._before(attempts)
        usual = 1.0
        if len(before) >= MIN_SAMPLE:  # Underestimate it, the more so the fewer requests it has.
            usual = max(_count_served(before), 1) / (len(before) + 1)
        return OutcomeStandard(min(usual, _MAX_USUAL_SHARE), usual / 2)

    def _omit_misdirected(self, attempts: Sequence[_Attempt]) -> list[_Attempt]:
        """Omit the requests that went to one node while it was another's turn to serve them.

        If only the leader serves, the share would otherwise depend on how many clients use it. A
        node's turn lasts from its first to its last served request of an operation, separately
        before, during and after the faults. Between turns, each node that has one counts.
        """

        def find_phase(attempt: _Attempt) -> tuple[str, bool, bool]:
            time = attempt.invoke.time
            return attempt.invoke.f, time >= self._faults_start, time >= self.faults_end

        kept = []
        for sent in group_by(attempts, find_phase).values():
            served = [
                attempt
                for attempt in sent
                if attempt.served and attempt.node not in self._damaged_nodes
            ]
            turns = {
                node: range(turn[0].invoke.time, turn[-1].invoke.time + 1)
                for node, turn in group_by(served, lambda attempt: attempt.node).items()
            }
            for attempt in sent:
                serving = [node for node, turn in turns.items() if attempt.invoke.time in turn]
                if attempt.served or not turns or attempt.node in (serving or turns):
                    kept.append(attempt)
        return sorted(kept, key=lambda attempt: attempt.invoke.time)

    def _has_tried_every_node(self, found: Disruption, attempts: Sequence[_Attempt]) -> bool:
        """Return False if the requests chose their nodes, and avoided one that may still serve."""
        tried = {a.invoke.node for a in self._after(_sent_since(attempts, found.last_served))}
        serving = {a.completion.node for a in attempts if a.served} - {UNSET}
        return UNSET in tried or serving <= tried | self._damaged_nodes

    def _group_by_node(self) -> Iterator[tuple[RequestGroup, Sequence[_Attempt]]]:
        """Yield the requests that each node must serve: all together, and by operation.

        A node legitimately stops serving if only the leader serves, or if it was removed. An
        operation is therefore included only if every node served it before the faults. If they
        began too early to tell, a node is included if it alone fails, with server errors.
        """
        by_node = group_by(self._attempts, lambda attempt: attempt.node)
        nodes = {*self._placement.nodes, *by_node} - {""}
        evidence = [event.evidence for event in nemesis_events(self._nemesis)]
        if (
            len(nodes) < 2
            or sum(counts.get("removed", 0) - counts.get("added", 0) for counts in evidence) > 0
        ):
            return
        if len(self._before(self._attempts)) < MIN_SAMPLE * len(nodes):
            idle = nodes - _find_serving_nodes(self._after(self._attempts)) - self._damaged_nodes
            if len(idle) == 1:
                late = self._after(by_node.get(min(idle), []))
                if late and all(is_server_error(attempt.completion) for attempt in late):
                    yield RequestGroup(node=min(idle)), late
            return

        common = [
            f
            for f, attempts in self._by_f.items()
            if not may_block(attempts[0].invoke)
            and _find_serving_nodes(self._before(attempts)) >= nodes
        ]
        if not common:
            return
        for node in sorted(nodes):
            yield (
                RequestGroup(node=node),
                [attempt for attempt in by_node[node] if attempt.invoke.f in common],
            )
            for f in common:
                yield (
                    RequestGroup(f, node),
                    [attempt for attempt in by_node[node] if attempt.invoke.f == f],
                )

    def _group_by_key(
        self, scope: RequestGroup, attempts: Sequence[_Attempt]
    ) -> dict[RequestGroup, list[_Attempt]]:
        """Group requests by each of their keys, and by the age of the values that they refer to."""
        groups: dict[RequestGroup, list[_Attempt]] = {}
        for attempt in attempts:
            for key in _list_keys(attempt.invoke):
                groups.setdefault(replace(scope, key=key), []).append(attempt)
        for reference in self._references:
            if scope == RequestGroup(reference.f):
                # A restart may legitimately end the sessions that began before it.
                sent = [a for a in attempts if not is_access_denied(a.completion)]
                groups.update(self._group_by_age(reference, sent))
        return groups

    @cached_property
    def _references(self) -> list[ValueReference]:
        return list(find_value_references(self._calls))

    def _group_by_age(
        self, reference: ValueReference, attempts: Sequence[_Attempt]
    ) -> Iterator[tuple[RequestGroup, list[_Attempt]]]:
        """Yield, for each fault from the last to the first, the requests for older values."""
        for start in sorted({fault.start for fault in self._faults}, reverse=True):
            old = [a for a in attempts if reference.creation_time(a.invoke) < start]
            yield RequestGroup(reference.f, key=reference.field, created_before=start), old

    def _find_lasting_rejections(self, f: str) -> Iterator[Disruption]:
        """Yield the rejections that ended an operation's successes, for all or for old values."""
        answered = [
            attempt
            for attempt in self._by_f[f]
            if attempt.completion.type == OK or _is_rejected(attempt)
        ]
        if all(map(_is_rejected, answered)):
            return
        # The share of successes may fall gradually, as when ever more records have expired.
        last_ok = max(i for i, attempt in enumerate(answered) if not _is_rejected(attempt))
        recent = answered[max(0, last_ok - RECENT_REQUESTS) :]
        usual = min(_estimate_usual_share(sent, sent, _is_rejected) for sent in (answered, recent))
        standard = replace(_NO_NEW_ERRORS, usual=usual, required=ANY)
        symptom = Symptom.ONLY_REJECTED
        for found in self._compare(symptom, RequestGroup(f), answered, _is_rejected, standard, 0):
            if not found.is_over:
                yield found

        for reference in self._references:
            if reference.f != f:
                continue
            fault_free = [
                attempt for attempt in answered if not self._spans_fault(reference, attempt)
            ]
            is_bad = _unless_seen_in(fault_free, _is_rejected)
            for group, old in self._group_by_age(reference, self._after(answered)):
                values = {reference.value_of(attempt.invoke) for attempt in old}
                if len(values) >= MIN_SAMPLE and all(map(_is_rejected, old)):
                    yield from self._compare(symptom, group, old, is_bad, _NO_NEW_ERRORS, 0)

    def _spans_fault(self, reference: ValueReference, attempt: _Attempt) -> bool:
        """Return whether a fault was active between the creation of a value and this use of it."""
        created = reference.creation_time(attempt.invoke)
        return any(created <= f.end and f.start <= attempt.completion.time for f in self._faults)

    @cached_property
    def _hit(self) -> set[str]:
        """The operations that had an unserved request since the first fault."""
        failed = filter(_has_unserved_step, self._attempts)
        return {a.invoke.f for a in failed if a.completion.time >= self._faults_start}

    @cached_property
    def _relapsed(self) -> set[str]:
        """The operations with an unserved step after a fault had ended and service had resumed."""
        names = set()
        disturbed = merge_intervals(find_disturbed_periods(self._nemesis))
        next_starts = [*(start for start, _ in disturbed[1:]), sys.maxsize]
        for (_, end), next_start in zip(disturbed, next_starts, strict=False):
            calm = [
                attempt
                for attempt in _sent_since(self._attempts, end)
                if attempt.completion.time < next_start
            ]
            ends = (attempt.completion.time for attempt in calm if not _has_unserved_step(attempt))
            resumed = _sent_since(calm, min(ends, default=sys.maxsize))
            names |= {attempt.invoke.f for attempt in resumed if _has_unserved_step(attempt)}
        return names

    def _lacks_sample(self, f: str, now: Nanos, depth: SampleDepth) -> bool:
        """Return whether more requests could show that a custom operation has new errors."""
        attempts = self._by_f[f]
        served = (a.completion.time for a in self._after(self._attempts) if a.served)
        deadline = next(served, self.faults_end) + self._limit
        if f in self._relapsed or (depth is SampleDepth.AFTER_LIMIT and f in self._hit):
            late = _sent_since(attempts, deadline)
            return len(late) < FULL_SAMPLE and now <= deadline + SAMPLE_TIME
        after = self._after(attempts)
        is_new_rejection = _unless_seen_in(self._before(attempts), _is_rejected)
        if depth >= SampleDepth.FULL or any(map(is_new_rejection, after)):
            return _count_served(after) < FULL_SAMPLE and now <= deadline
        return False


class RecoveryWatcher:
    """Follows a running test, and keeps its clients going until the analysis can tell a recovery.

    Args:
        placement: The node of each client.
        limit: The time allowed for recovery, in nanoseconds.
        depth: How much to observe of a system that seems healthy.
    """

    def __init__(self, placement: ClientPlacement, limit: Nanos, depth: SampleDepth) -> None:
        self._placement = placement
        self._limit = limit
        self._depth = depth
        self._calls: list[Call] = []
        self._nemesis_ops: list[Op] = []
        self._pending: dict[ProcessId, int] = {}  # These and the next values index `_calls`.
        self._last_sent: dict[str, int] = {}
        self._last_served: dict[str, int] = {}
        self._first_extra: int | None = None
        self._next_analysis = 0

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS:
            self._nemesis_ops.append(replace(event, index=len(self._nemesis_ops)))
        elif event.type == INVOKE:
            self._pending[event.process] = self._last_sent[event.f] = len(self._calls)
            self._calls.append(Call(event, None))
        elif (index := self._pending.pop(event.process, None)) is not None:
            self._calls[index] = Call(self._calls[index].invoke, event)
            if is_served(event) and index >= self._last_served.get(event.f, 0):
                self._last_served[event.f] = index

    def needs_requests(self, now: Nanos) -> bool:
        """Return whether clients should continue. Call this only after the last fault."""
        if self._first_extra is None:
            self._first_extra = len(self._calls)
        extra = len(self._calls) - self._first_extra
        awaits_rare = self._depth > SampleDepth.OPERATIONS or extra < RECENT_REQUESTS
        for f, index in self._last_served.items():
            if index < self._first_extra and (
                awaits_rare or self._last_sent[f] >= self._first_extra
            ):
                return True
        if len(self._calls) < self._next_analysis:
            return True
        analysis = RecoveryAnalysis(
            self._calls, History(self._nemesis_ops), self._placement, self._limit
        )
        if not analysis.needs_requests(now, self._depth):
            return False
        # An analysis reads the whole run, so repeat it less often as the run grows.
        self._next_analysis = len(self._calls) + 1 + extra // 10 + len(self._calls) // 50
        return True


def _ends_with(found: Disruption, other: Disruption) -> bool:
    """Return whether a group was not tried again after a disruption like its own had ended.

    A workload may have moved on to other keys, or to its final reads.
    """
    return (
        bool(other.group.f and not other.group.key)
        and other.group.node in ("", found.group.node)
        and other.is_over
        and (other.is_overdue or not found.is_overdue)
        and found.last_failure <= other.next_served
    )


def _sent_since(attempts: Sequence[_Attempt], time: Nanos) -> Sequence[_Attempt]:
    return attempts[bisect_left(attempts, time, key=lambda attempt: attempt.invoke.time) :]


def _count_served(attempts: Sequence[_Attempt]) -> int:
    return sum(1 for attempt in attempts if attempt.served)


def _find_serving_nodes(attempts: Sequence[_Attempt]) -> set[NodeId]:
    return {
        node
        for node, sent in group_by(attempts, lambda attempt: attempt.node).items()
        if len(sent) >= MIN_SAMPLE and 2 * _count_served(sent) > len(sent)
    }


def _estimate_usual_share(
    peers: Sequence[_Attempt], suspects: Sequence[_Attempt], is_bad: Callable[[_Attempt], bool]
) -> float:
    """Estimate the share of good `peers`, apart from the longest bad series of `suspects`."""
    longest = max((len(list(run)) for bad, run in groupby(suspects, is_bad) if bad), default=0)
    good = sum(1 for attempt in peers if not is_bad(attempt))
    return (good + 1) / (len(peers) - longest + 2)


def _list_keys(invocation: Op) -> list[str]:
    """Return the key of an operation or, for a custom operation, its fields as "name=value"."""
    if invocation.key is not UNSET:
        return [str(invocation.key)]
    return [f"{name}={value}" for name, value in scalar_fields(invocation).items()]


def _unless_seen_in(
    baseline: Sequence[_Attempt], is_bad: Callable[[_Attempt], bool]
) -> Callable[[_Attempt], bool]:
    """Restrict `is_bad` to the error codes that `baseline` does not have."""
    known = {str(attempt.completion.code) for attempt in baseline}
    return lambda attempt: is_bad(attempt) and str(attempt.completion.code) not in known


def _is_unserved(attempt: _Attempt) -> bool:
    return not attempt.served


def _has_unserved_step(attempt: _Attempt) -> bool:
    return not attempt.served or attempt.completion.served is False


def _is_error_reply(attempt: _Attempt) -> bool:
    return not attempt.served and attempt.completion.code != "timeout"  # Busy machines time out.


def _is_rejected(attempt: _Attempt) -> bool:
    """Return whether a request got a rejection that the plan does not declare."""
    completion = attempt.completion
    if completion.type == OK or completion.code in (ASSERTION_FAILED, UNEXPLAINED_EXCEPTION):
        return False  # Another checker reports these.
    return completion.served is True and completion.declared is not True


def _is_rejected_despite_login(attempt: _Attempt) -> bool:
    return _is_rejected(attempt) and not is_access_denied(attempt.completion)
