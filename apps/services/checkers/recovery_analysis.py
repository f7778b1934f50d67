"""Compare the outcomes of each operation before the faults with those afterwards.

`RecoveryAnalysis` applies the rule in `disruptions.py` to groups of requests. The checker uses it
for its verdict, and `RecoveryWatcher` to decide how long clients continue. The semantics are under
"Recovery of custom operations" in apps/docs/reference/recovery.md. These have no known answers, so
the harness's service check does not apply to them.
"""

from __future__ import annotations

import math
import sys
from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import groupby

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.apps.services.checkers.attempts import (
    MIN_SAMPLE,
    Attempt,
    ClientPlacement,
    Excuse,
    list_attempts,
    serve_concurrently,
)
from weaklink.apps.services.checkers.disruptions import (
    ANY,
    MIN_FAILURES,
    SIGNIFICANCE,
    OutcomeStandard,
    find_bad_periods,
)
from weaklink.apps.services.checkers.value_references import (
    ValueReference,
    find_value_references,
    scalar_fields,
)
from weaklink.checker.base.op_queries import group_by
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.served import (
    classify_operation,
    classify_outcome,
    is_access_denied,
    is_outage_error,
    may_block,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op, ProcessId
from weaklink.nemesis.recorded.absent_nodes import find_last_member_change
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals

# How many of the latest requests show the current failure rate. A system that lost everything ends
# with about this many records, so the number must not be a common page size.
RECENT_REQUESTS = 33
_RECENT_TOLERANCE = 1.5  # By what factor that rate may exceed the one before the faults.
_MAX_USUAL_SHARE = 0.9  # Even a system that never failed before may lose a few requests.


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


class Disruption(Struct, frozen=True):
    """A period in which a group of requests did worse than before the faults.

    Attributes:
        failures: The completions of the requests that did badly.
        attempts: The number of requests in the period.
        last_failure: When the last of them was sent.
        is_total: Whether all of the second half failed.
        is_over: Whether the group did well again afterwards.
        is_overdue: Whether the period demonstrably outlasted the time allowed for recovery.
        last_served: When the group was last served before the period or, if it is total, before
            its end. It is 0 if the group never was.
        next_served: When the group was served again, or 0.
        has_baseline: Whether the run shows that the group normally does better.
    """

    group: RequestGroup
    failures: Sequence[Op]
    attempts: int
    last_failure: Nanos
    is_total: bool
    is_over: bool
    is_overdue: bool
    last_served: Nanos
    next_served: Nanos
    has_baseline: bool = True


class RecoveryAnalysis:
    """Compares how requests were served before the first fault and after the last one.

    Args:
        calls: The clients' calls, in the order of their invocations.
        nemesis: A history with the events of the nemesis. All faults must have ended.
        placement: The node of each client.
        limit: The time allowed for recovery, in nanoseconds.

    Attributes:
        faults_end: When the last fault ended, or 0 if there were no faults.
        delays_end: When the last message or sync that a fault had delayed was due, but at least
            `faults_end`. The time allowed for recovery counts from then.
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
        last_change = find_last_member_change(nemesis)  # A heal that fails is repeated.
        self.faults_end = max([last_change, *(fault.end for fault in self._faults)])
        self.delays_end = max([last_change, *(fault.delays_end for fault in self._faults)])
        self._damaged_nodes = DamagedNodes(nemesis).list_at()
        self._all_attempts = list_attempts(calls, nemesis, placement)
        self._attempts = [
            attempt
            for attempt in self._all_attempts
            if attempt.excuse not in (Excuse.DAMAGED_NODE, Excuse.REMOVED_NODE)
        ]
        self._by_f = group_by(self._attempts, lambda attempt: attempt.kind)
        # Failures before the first response belong to the start of the system.
        self._serving_since = next(
            (attempt.invoke.time for attempt in self._attempts if attempt.served), 0
        )

    @cached_property
    def disruptions(self) -> list[Disruption]:
        """The periods of unserved requests after the faults, those of the widest groups first."""
        if all(attempt.completion.type == OK for attempt in self._after(self._attempts)):
            return []
        found: list[Disruption] = []
        for group, attempts in self._operation_groups:
            found += self._find_disruptions(group, attempts)
        for groups in (self._home_node_groups, self._group_by_named_node()):
            for group, attempts in groups.items():
                at_node = self._find_disruptions(group, attempts)
                if at_node and not _has_worked_with_peer(group, groups):
                    at_node = list(map(_without_baseline, at_node))
                found += at_node

        found.sort(key=lambda disruption: bool(disruption.group.key))
        return [
            replace(disruption, is_over=True)
            if any(_ends_with(disruption, other) for other in found)
            else disruption
            for disruption in found
        ]

    def list_final_failures(self) -> list[Attempt]:
        """Return the failures since the last fault that no success of their operation followed."""
        failures = []
        for attempts in self._by_f.values():
            served_at = [attempt.completion.time for attempt in attempts if attempt.served]
            # `EvidenceChecker` decides whether a custom operation has to work at all.
            if served_at or attempts[0].completion.served is UNSET:
                since = max([self.faults_end, *served_at])
                failures += [attempt for attempt in attempts if attempt.completion.time > since]
        return failures

    def list_unserved_operations(self) -> list[str]:
        """Return the operations that were sent after the last fault, but never succeeded then."""
        failing = {attempt.kind for attempt in self.list_final_failures()}
        requests = {kind: self._by_f[kind] for kind in failing}
        return sorted(
            kind
            for kind, attempts in requests.items()
            if self._after(attempts) and not count_served(self._after(attempts))
        )

    def has_early_fault(self) -> bool:
        """Return whether the first fault came before each node could show its usual behavior."""
        needed = MIN_SAMPLE * len(self._placement.nodes)
        return bool(self._faults) and len(self._before(self._attempts)) < needed

    def needs_requests(self) -> bool:
        """Return whether a disruption continues, or the requests are too few to rule one out."""
        if any(not disruption.is_over for disruption in self.disruptions):
            return True
        if not self._faults:
            return False
        if self._is_still_failing():
            return True
        if any(not count_served(self._after(sent)) for sent in self._list_home_requests()):
            return True

        # A follower refuses a pinned writer for good, and that client was idle before the faults.
        attempts = [
            attempt for attempt in self._attempts if not (attempt.excuse and attempt.invoke.node)
        ]
        before = self._before(attempts)
        failure_rate = 1 - count_served(before) / len(before) if before else 0
        recent = attempts[-RECENT_REQUESTS:]
        tolerated = math.ceil(RECENT_REQUESTS * failure_rate * _RECENT_TOLERANCE)
        return len(recent) - count_served(recent) > tolerated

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

    def list_refusing_nodes(self) -> list[NodeId]:
        """Return the damaged nodes, except those that served all their requests after the limit."""

        def has_recovered(node: NodeId) -> bool:
            outcomes = [
                classify_outcome(call.completion).is_served and call.served_by in ("", node)
                for call in self._calls
                if call.completion is not None
                if self._placement.find_node(call.invoke) == node
                if call.invoke.time > self.faults_end + self._limit
            ]
            return bool(outcomes) and all(outcomes)

        return sorted(node for node in self._damaged_nodes if not has_recovered(node))

    def _is_still_failing(self) -> bool:
        """Return whether the latest request of an operation or to a node failed without excuse."""
        latest = [sent[-1] for sent in self._list_home_requests()]
        latest += self.list_final_failures()
        if any(not attempt.served and not attempt.excuse for attempt in latest):
            return True
        if self.list_unserved_operations():
            return True
        return any(
            not sent[-1].served and not count_served(self._after(sent))
            for _, sent in self._operation_groups
        )

    def _list_home_requests(self) -> list[list[Attempt]]:
        """Return the requests of each node's clients, for the nodes that must serve them."""
        last_attempts = {attempt.node: attempt for attempt in self._all_attempts}
        return [
            attempts
            for group, attempts in self._home_node_groups.items()
            if not group.f and not last_attempts[group.node].excuse
        ]

    def _before(self, attempts: Sequence[Attempt]) -> list[Attempt]:
        started = sent_since(attempts, self._serving_since)
        return [attempt for attempt in started if attempt.completion.time < self._faults_start]

    def _after(self, attempts: Sequence[Attempt], delay: Nanos = 0) -> Sequence[Attempt]:
        return sent_since(attempts, self.faults_end + delay)

    def _compare(
        self,
        group: RequestGroup,
        attempts: Sequence[Attempt],
        is_bad: Callable[[Attempt], bool],
        standard: OutcomeStandard,
        since: Nanos,
        delays_end: Nanos = 0,
    ) -> Iterator[Disruption]:
        """Yield the periods since `since` in which a group's requests fell short of `standard`.

        The time allowed for recovery does not begin before `delays_end`.
        """
        sent = sent_since(attempts, since)
        times = [attempt.invoke.time for attempt in sent]
        outcomes = [not is_bad(attempt) for attempt in sent]
        earliest = max(since, delays_end)
        for period in find_bad_periods(times, outcomes, standard, earliest, self._limit):
            start = period.start
            stop = period.stop
            is_total = not any(outcomes[(start + stop) // 2 : stop])
            earlier = attempts[: len(attempts) - len(sent) + (stop if is_total else start)]
            yield Disruption(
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

    def _find_unserved(
        self, group: RequestGroup, attempts: Sequence[Attempt], standard: OutcomeStandard
    ) -> list[Disruption]:
        return list(
            self._compare(group, attempts, is_unserved, standard, self.faults_end, self.delays_end)
        )

    def _find_disruptions(
        self, group: RequestGroup, attempts: Sequence[Attempt]
    ) -> list[Disruption]:
        """Return the disruptions of a group, followed by those of its keys."""
        after = self._after(attempts)
        if len(after) - count_served(after) < MIN_FAILURES:
            return []
        found = self._find_unserved(group, attempts, self._require_half(group, attempts))
        if len(self._before(attempts)) < MIN_SAMPLE:  # A low share may be normal.
            found = [period if period.is_total else _without_baseline(period) for period in found]
        peers = [*self._before(attempts), *after] if self._faults else attempts

        # A brief burst of failures is ignored only if the run shows that it ended.
        if all(disruption.is_over for disruption in found) and not after[-1].served:
            usual = estimate_usual_share(peers, after, is_unserved)
            standard = OutcomeStandard(usual, ANY, min_duration=0)
            bursts = self._find_unserved(group, attempts, standard)
            found += [burst for burst in bursts if not burst.is_over]

        if not (group.f and count_served(peers)):
            return found
        keys = self._group_by_key(group, attempts)
        for key_group, sent in keys.items():
            # A key that was never written may be rejected as unknown.
            exists = any(attempt.served or is_outage_error(attempt.completion) for attempt in sent)
            if exists and len(sent) - count_served(sent) >= MIN_FAILURES:
                usual = estimate_usual_share(peers, self._after(sent), is_unserved)
                significance = SIGNIFICANCE / (len(keys) * len(sent))
                standard = OutcomeStandard(usual, ANY, significance=significance)
                found += self._find_unserved(key_group, sent, standard)
        return found

    @cached_property
    def _operation_groups(self) -> list[tuple[RequestGroup, list[Attempt]]]:
        """The requests that show whether any node serves: all together, and by operation.

        A failure at one node while another serves is left to the groups of that node. An operation
        that never worked is left to `list_unserved_operations` and the plan's thresholds.
        """
        attempts = self._omit_misdirected(self._attempts)
        by_kind = group_by(attempts, lambda attempt: RequestGroup(attempt.kind))
        groups = [(ALL_REQUESTS, attempts), *by_kind.items()]
        return [(group, sent) for group, sent in groups if count_served(sent)]

    def _require_half(self, group: RequestGroup, attempts: Sequence[Attempt]) -> OutcomeStandard:
        """Require half of the share that was served before the faults, or any without faults.

        A node that had too few requests before the faults is compared with the whole system.
        """
        if not self._faults or not count_served(self._after(attempts)):
            return OutcomeStandard(_MAX_USUAL_SHARE, ANY)
        sample: Sequence[Attempt] = self._before(attempts)
        if group.node and len(sample) < MIN_SAMPLE:
            sample = self._after(self._by_f[group.f] if group.f else self._attempts)
        usual = 1.0
        if len(sample) >= MIN_SAMPLE:  # Underestimate it, the more so the fewer requests it has.
            usual = max(count_served(sample), 1) / (len(sample) + 1)
        return OutcomeStandard(min(usual, _MAX_USUAL_SHARE), usual / 2)

    def _omit_misdirected(self, attempts: Sequence[Attempt]) -> list[Attempt]:
        """Omit the requests that went to one node while it was another's turn to serve them.

        If only the leader serves, the share would otherwise depend on how many clients use it. A
        node's turn lasts from its first to its last served request of an operation, separately
        before, during and after the faults. Between turns, each node that has one counts.
        """

        def find_phase(attempt: Attempt) -> tuple[str, bool, bool]:
            time = attempt.invoke.time
            return attempt.kind, time >= self._faults_start, time >= self.faults_end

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
                if attempt.served or not turns:
                    kept.append(attempt)
                    continue
                serving = [node for node, turn in turns.items() if attempt.invoke.time in turn]
                if attempt.node in (serving or turns):
                    kept.append(attempt)
        return sorted(kept, key=lambda attempt: attempt.invoke.time)

    @cached_property
    def _home_node_groups(self) -> dict[RequestGroup, list[Attempt]]:
        """The requests of each node's clients, which may fail over or follow redirects."""
        return self._group_by_node(
            attempt for attempt in self._attempts if attempt.served or not attempt.invoke.node
        )

    def _group_by_named_node(self) -> dict[RequestGroup, list[Attempt]]:
        """Group the requests that name their node, together with those that it served itself.

        The successes of a node's clients must not hide that they have all moved to other nodes.
        """
        return self._group_by_node(
            attempt if attempt.invoke.node else replace(attempt, node=attempt.responder)
            for attempt in self._attempts
            if attempt.served or attempt.invoke.node
        )

    def _group_by_node(self, attempts: Iterable[Attempt]) -> dict[RequestGroup, list[Attempt]]:
        """Group requests by node: all together, and by operation.

        A follower's refusal counts as served, because the node does what its role requires.
        """
        kinds = {
            kind
            for kind, sent in self._by_f.items()
            if count_served(sent) and not may_block(sent[0].invoke)
        }
        by_node = group_by(attempts, lambda attempt: attempt.node)
        by_node.pop("", None)
        if len(by_node) < 2:
            return {}
        groups = {}
        for node in sorted(by_node):
            sent = [
                replace(attempt, served=True) if attempt.excuse is Excuse.ROLE else attempt
                for attempt in by_node[node]
                if attempt.kind in kinds
            ]
            if sent:
                groups[RequestGroup(node=node)] = sent
            groups |= group_by(sent, lambda attempt: RequestGroup(attempt.kind, attempt.node))
        return groups

    def _group_by_key(
        self, scope: RequestGroup, attempts: Sequence[Attempt]
    ) -> dict[RequestGroup, list[Attempt]]:
        """Group requests by each of their keys, and by the age of the values that they refer to."""
        groups: dict[RequestGroup, list[Attempt]] = {}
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
        self, reference: ValueReference, attempts: Sequence[Attempt]
    ) -> Iterator[tuple[RequestGroup, list[Attempt]]]:
        """Yield, for each fault from the last to the first, the requests for older values."""
        for start in sorted({fault.start for fault in self._faults}, reverse=True):
            old = [a for a in attempts if reference.creation_time(a.invoke) < start]
            yield RequestGroup(reference.f, key=reference.field, created_before=start), old


class RecoveryWatcher(ABC):
    """Follows a running test, and keeps its clients going until the analysis can tell a recovery.

    Args:
        placement: The node of each client.
        limit: The time allowed for recovery, in nanoseconds.
    """

    def __init__(self, placement: ClientPlacement, limit: Nanos) -> None:
        self._placement = placement
        self._limit = limit
        self._calls: list[Call] = []
        self._nemesis_ops: list[Op] = []
        self._pending: dict[ProcessId, int] = {}  # These and the next values index `_calls`.
        self._last_served: dict[str, int] = {}
        self._first_extra: int | None = None
        self._next_analysis = 0
        self._is_satisfied = False  # The last analysis saw enough, and nothing has failed since.

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS:
            self._nemesis_ops.append(replace(event, index=len(self._nemesis_ops)))
        elif event.type == INVOKE:
            self._pending[event.process] = len(self._calls)
            self._calls.append(Call(event, None))
        elif (index := self._pending.pop(event.process, None)) is not None:
            self._calls[index] = Call(self._calls[index].invoke, event)
            kind = classify_operation(self._calls[index].invoke)
            if classify_outcome(event).is_failure:
                self._is_satisfied = False
            elif index >= self._last_served.get(kind, 0):
                self._last_served[kind] = index

    def needs_requests(self, now: Nanos) -> bool:
        """Return whether clients should continue. Call this only after the last fault."""
        if self._is_satisfied:
            return False
        if self._first_extra is None:
            self._first_extra = len(self._calls)
        extra = len(self._calls) - self._first_extra
        if any(index < self._first_extra for index in self._last_served.values()):
            return True
        if len(self._calls) < self._next_analysis:
            return True
        if not self._is_undecided(now):
            self._is_satisfied = True
            return False
        # An analysis reads the whole run, so repeat it less often as the run grows.
        self._next_analysis = len(self._calls) + 1 + extra // 10 + len(self._calls) // 50
        return True

    @abstractmethod
    def _is_undecided(self, now: Nanos) -> bool:
        """Analyze the run so far, and return whether it needs more requests."""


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


def sent_since(attempts: Sequence[Attempt], time: Nanos) -> Sequence[Attempt]:
    return attempts[bisect_left(attempts, time, key=lambda attempt: attempt.invoke.time) :]


def count_served(attempts: Sequence[Attempt]) -> int:
    return sum(1 for attempt in attempts if attempt.served)


def _has_worked_with_peer(
    group: RequestGroup, groups: Mapping[RequestGroup, Sequence[Attempt]]
) -> bool:
    """Return whether a node once worked at the same time as another.

    Otherwise it may be a standby or a former leader that is not meant to answer clients.
    """
    for other, attempts in groups.items():
        if other.f == group.f and other.node != group.node:
            both = sorted([*groups[group], *attempts], key=lambda attempt: attempt.invoke.time)
            if serve_concurrently(both, {group.node, other.node}):
                return True
    return False


def _without_baseline(found: Disruption) -> Disruption:
    return replace(found, has_baseline=False, is_overdue=False)


def estimate_usual_share(
    peers: Sequence[Attempt], suspects: Sequence[Attempt], is_bad: Callable[[Attempt], bool]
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


def is_unserved(attempt: Attempt) -> bool:
    return not attempt.served
