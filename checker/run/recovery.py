"""Find operations, nodes and keys that recover from the faults late, or not at all.

The rules are defined under "Recovery after faults" in docs/reference/checkers.md.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, compress, groupby

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.run.value_references import (
    ValueReference,
    find_value_references,
    scalar_fields,
)
from weaklink.harness.analysis.damaged_nodes import DamagedNodes
from weaklink.harness.analysis.fault_intervals import (
    FaultInterval,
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
from weaklink.harness.history.op import OK, Op
from weaklink.harness.properties.python_declarations import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION

MIN_FAILED_ATTEMPTS = 5  # Failures needed to conclude that something stopped working.
MIN_BASELINE_OPS = 3  # Operations needed to conclude that something worked before the faults.
# A stall of the machine fails all pending requests at once. Such a burst is shorter than this.
MIN_DISRUPTION = 2 * SECOND
SIGNIFICANCE = 1e-4  # An observation that is more likely than this may be chance.


class ClientPlacement(Struct, frozen=True):
    """The assignment of client threads to nodes: thread i uses `nodes[i % len(nodes)]`."""

    nodes: Sequence[NodeId] = ()
    threads: int = 0

    def group_calls_by_node(self, history: History) -> dict[NodeId, list[Call]]:
        """Group the history's calls by the node that they were sent to.

        That is the node in the invocation or, if there is none, the node assigned to the client's
        thread.
        """
        calls: dict[NodeId, list[Call]] = {node: [] for node in self.nodes}
        for call in history.calls:
            process = call.invoke.process
            assert isinstance(process, int)
            if call.invoke.node:
                calls.setdefault(call.invoke.node, []).append(call)
            elif self.nodes and self.threads:
                calls[self.nodes[process % self.threads % len(self.nodes)]].append(call)
        return calls

    def find_calls_to_damaged_nodes(self, history: History) -> list[Call]:
        """Return the calls that were sent to a node while its files were damaged.

        A call that an intact replica redirected to such a node is not among them.
        """
        damaged = DamagedNodes(history)
        if not damaged.periods:
            return []
        return [
            call
            for node, calls in self.group_calls_by_node(history).items()
            for call in calls
            if (node if call.served_by in ("", *self.nodes) else call.served_by)
            in damaged.list_at(call.end_time)
        ]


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


class Disruption(Struct, frozen=True):
    """A period after the last fault in which a group of requests was not served properly.

    Attributes:
        last_served: When the group was last served before the period, or 0 if it never was.
        attempts: The number of requests in the period.
        served: How many of them were served. It is 0 unless the success rate collapsed.
        baseline: For a collapsed success rate, the rate before the faults, if it is known.
        last_failure: When the last failed request of the period was sent.
        is_over: Whether the group was served properly again afterwards.
        is_overdue: Whether the period demonstrably outlasted the time allowed for recovery.
    """

    group: RequestGroup
    last_served: Nanos
    attempts: int
    last_failure: Nanos
    is_over: bool
    is_overdue: bool
    served: int = 0
    baseline: float | None = None


class LastingRejection(Struct, frozen=True):
    """An undeclared rejection that a group of requests has been getting since the faults.

    Attributes:
        example: The first such completion after the last fault.
        attempts: The number of such completions after the last fault.
    """

    group: RequestGroup
    example: Op
    attempts: int


class LastingErrors(Struct, frozen=True):
    """Errors that an operation did not have before the faults, and that did not stop.

    Attributes:
        completions: The completions with these errors.
        attempts: The number of the operation's requests in the same period.
        earlier_attempts: The number of its requests before the faults.
    """

    completions: Sequence[Op]
    attempts: int
    earlier_attempts: int


class RecoveryAnalysis:
    """Compares how requests were served before the first fault and after the last one.

    Args:
        faults: The faults of the history. All of them must have ended.
        limit: The time allowed for recovery, in nanoseconds.

    Attributes:
        faults_end: When the last fault ended, or 0 if there were no faults.
        disruptions: The disruptions after that time, those of the widest groups first.
    """

    def __init__(
        self,
        history: History,
        faults: Sequence[FaultInterval],
        placement: ClientPlacement,
        limit: Nanos,
    ) -> None:
        self._limit, self._faults, self._has_faults = limit, faults, bool(faults)
        self.faults_end = max((fault.end for fault in faults), default=0)
        self._faults_start = min((fault.start for fault in faults), default=history.end_time + 1)
        calls_by_node = placement.group_calls_by_node(history)
        self._nodes = list(calls_by_node)
        node_of = {id(call): node for node, calls in calls_by_node.items() for call in calls}
        self._damaged_nodes = DamagedNodes(history).list_at()
        excused = {*map(id, placement.find_calls_to_damaged_nodes(history))}
        self._calls_by_node = calls_by_node
        self._attempts = [
            _Attempt(call.invoke, done, node_of.get(id(call), ""), is_served(done))
            for call in history.calls
            if (done := call.completion) is not None and was_sent(done)
            if id(call) not in excused or is_served(done)
        ]
        self._references = list(find_value_references(history)) if faults else []
        self._upgraded_periods = find_upgraded_periods(history)
        # Failures before the first response belong to the start of the system.
        self._serving_since = next((a.invoke.time for a in self._attempts if a.served), 0)
        evidence = [event.evidence for event in nemesis_events(history)]
        self._has_shrunk = sum(e.get("removed", 0) - e.get("added", 0) for e in evidence) > 0
        is_healthy = all(attempt.served for attempt in self._after_faults(self._attempts))
        self.disruptions = [] if is_healthy else list(self._find_disruptions())

    def time_to_recover(self) -> Nanos | None:
        """Return the time from the end of the last fault until all disruptions were over.

        Returns None if no request was served after that fault.
        """
        last_failure = max((d.last_failure for d in self.disruptions), default=self.faults_end)
        ends = [a.completion.time for a in self._after_faults(self._attempts) if a.served]
        if not ends:
            return None
        return min((t for t in ends if t >= last_failure), default=last_failure) - self.faults_end

    def list_refusing_nodes(self) -> list[NodeId]:
        """Return the damaged nodes, except those that served all their requests after the limit."""

        def has_recovered(node: NodeId) -> bool:
            outcomes = [
                is_served(done) and call.served_by in ("", node)
                for call in self._calls_by_node.get(node, ())
                if (done := call.completion) is not None and was_sent(done)
                if call.invoke.time > self.faults_end + self._limit
            ]
            return bool(outcomes) and all(outcomes)

        return sorted(node for node in self._damaged_nodes if not has_recovered(node))

    def is_upper_bound(self) -> bool:
        """Return whether the measured recovery time may be longer than the real one.

        This is the case if clients sent their first request more than a second after the last fault
        ended. The system may have recovered unobserved during that pause.
        """
        first = next(iter(self._after_faults(self._attempts)), None)
        return first is not None and first.invoke.time - self.faults_end > SECOND

    def find_lasting_rejections(self) -> Iterator[LastingRejection]:
        """Yield each operation that now only gets a rejection, which a fault may have caused.

        The same is done for an operation's requests that refer to values from before a fault.
        """
        served = [attempt for attempt in self._attempts if attempt.served]
        for f, attempts in group_by(served, lambda attempt: attempt.invoke.f).items():
            if not any(attempt.completion.type == OK for attempt in attempts):
                continue  # It never worked, which is not a matter of recovery.
            after = self._after_faults(attempts)
            before = [] if self._stops_at_fault(attempts) else self._before_faults(attempts)
            yield from _find_new_rejection(RequestGroup(f), after, before)
            for reference in (it for it in self._references if it.f == f):
                fault_free = [a for a in attempts if not self._spans_fault(reference, a)]
                for group, old in self._group_by_age(reference, after):
                    if len({reference.value_of(a.invoke) for a in old}) >= MIN_BASELINE_OPS:
                        yield from _find_new_rejection(group, old, fault_free)

    def find_lasting_errors(self, *, allow_late_recovery: bool) -> Iterator[LastingErrors]:
        """Yield the errors that began with the faults, and continue after the limit.

        Timeouts are left out, because a busy machine causes them too. With `allow_late_recovery`,
        so are the errors up to the end of the last disruption.
        """
        deadline = self.faults_end + self._limit
        if allow_late_recovery:
            deadline = max([deadline, *(found.last_failure for found in self.disruptions)])
        return self._find_new_errors(
            [(deadline, sys.maxsize)], lambda a: not a.served and a.completion.code != "timeout"
        )

    def find_errors_until_rollback(self) -> Iterator[LastingErrors]:
        """Yield the errors of an upgraded system that only a rollback ended."""
        periods = [(start, end) for start, end in self._upgraded_periods if end < sys.maxsize]
        return self._find_new_errors(periods, lambda attempt: not attempt.served)

    def find_rejections_by_upgrade(self) -> Iterator[LastingErrors]:
        """Yield the undeclared rejections that only the upgraded system gives."""
        return self._find_new_errors(
            self._upgraded_periods,
            lambda a: _is_undeclared_rejection(a.completion) and not is_access_denied(a.completion),
        )

    def _find_new_errors(
        self, periods: Sequence[tuple[Nanos, Nanos]], is_error: Callable[[_Attempt], bool]
    ) -> Iterator[LastingErrors]:
        """Yield each operation with a new error code in the last third of most of `periods`."""
        for attempts in group_by(self._attempts, lambda attempt: attempt.invoke.f).values():
            before = self._before_faults(attempts)
            known = {str(attempt.completion.code) for attempt in before}
            errors, total, ongoing = list[Op](), 0, 0
            for start, end in periods:
                sent = [a for a in attempts if start < a.invoke.time and a.completion.time < end]
                are_new = [is_error(a) and str(a.completion.code) not in known for a in sent]
                errors += [attempt.completion for attempt in compress(sent, are_new)]
                total += len(sent)
                ongoing += any(are_new[2 * len(sent) // 3 :])
            if len(errors) >= MIN_BASELINE_OPS and 2 * ongoing > len(periods):
                yield LastingErrors(errors, total, len(before))

    def _stops_at_fault(self, attempts: Sequence[_Attempt]) -> bool:
        """Return whether `attempts` mostly succeeded right up to a fault, and never after it."""
        successes = [attempt for attempt in attempts if attempt.completion.type == OK]
        start = next((f.start for f in self._faults if f.end > successes[-1].invoke.time), 0)
        recent = [a for a in attempts if a.completion.time < start][-MIN_FAILED_ATTEMPTS:]
        return 2 * sum(attempt.completion.type == OK for attempt in recent) > len(recent)

    def _spans_fault(self, reference: ValueReference, attempt: _Attempt) -> bool:
        """Return whether a fault was active between the creation of a value and this use of it."""
        created = reference.creation_time(attempt.invoke)
        return any(created <= f.end and f.start <= attempt.completion.time for f in self._faults)

    def _group_by_age(
        self, reference: ValueReference, attempts: Sequence[_Attempt]
    ) -> Iterator[tuple[RequestGroup, list[_Attempt]]]:
        """Yield, for each fault from the last to the first, the requests for older values."""
        for start in sorted({fault.start for fault in self._faults}, reverse=True):
            old = [a for a in attempts if reference.creation_time(a.invoke) < start]
            yield RequestGroup(reference.f, key=reference.field, created_before=start), old

    def _before_faults(self, attempts: Iterable[_Attempt]) -> list[_Attempt]:
        """Return the requests that completed before the first fault began.

        Requests from before the system first served a request are omitted, because the system was
        still starting.
        """
        return [
            attempt
            for attempt in attempts
            if self._serving_since <= attempt.invoke.time
            and attempt.completion.time < self._faults_start
        ]

    def _after_faults(self, attempts: Iterable[_Attempt]) -> list[_Attempt]:
        return [attempt for attempt in attempts if attempt.invoke.time >= self.faults_end]

    def _find_disruptions(self) -> Iterator[Disruption]:
        """Yield the disruptions of the whole system, and of its operations, nodes and keys."""
        by_f = group_by(self._attempts, lambda attempt: attempt.invoke.f)
        comparable = {f: self._at_serving_nodes(attempts) for f, attempts in by_f.items()}
        merged = sorted(chain(*comparable.values()), key=lambda attempt: attempt.invoke.time)
        overall = [
            *self._find_outages(ALL_REQUESTS, self._attempts),
            *self._find_collapse(ALL_REQUESTS, merged),
        ]
        yield from overall
        resumed = max((d.last_failure for d in overall if d.is_over and d.is_overdue), default=-1)
        # A final read proves nothing about the other operations unless reads failed until then.
        if not any(self._recovered_at(resumed, attempts) for attempts in by_f.values()):
            resumed = -1

        def examine(
            group: RequestGroup, attempts: Sequence[_Attempt], rated: Sequence[_Attempt]
        ) -> Iterator[Disruption]:
            # A group that was hardly tried after the whole system came back shares its recovery.
            retries = sum(attempt.invoke.time > resumed for attempt in attempts)
            for found in (*self._find_outages(group, attempts), *self._find_collapse(group, rated)):
                is_shared = resumed >= 0 and retries < MIN_FAILED_ATTEMPTS
                yield replace(found, is_over=True) if is_shared else found

        for f, attempts in by_f.items():
            yield from examine(RequestGroup(f), attempts, comparable[f])
        node_groups = dict(self._group_by_node(by_f))
        has_baseline = len(self._before_faults(self._attempts)) >= self._min_node_baseline()
        for group, sent in node_groups.items():
            for found in examine(group, sent, sent):
                yield found if has_baseline else replace(found, is_overdue=False)
        scopes: dict[RequestGroup, Sequence[_Attempt]] = {RequestGroup(f): by_f[f] for f in by_f}
        scopes |= {group: sent for group, sent in node_groups.items() if group.f}
        for scope, sent in scopes.items():
            for group, suspects in self._find_suspect_groups(sent, _group_by_key(scope, sent)):
                yield from examine(group, suspects, ())
        for reference in self._references:
            uses = by_f.get(reference.f, ())
            # A restart may legitimately end the sessions that began before it.
            sent = [a for a in uses if not is_access_denied(a.completion)]
            by_age = dict(self._group_by_age(reference, sent))
            for group, suspects in self._find_suspect_groups(sent, by_age):
                yield from examine(group, suspects, ())

    def _recovered_at(self, time: Nanos, attempts: Sequence[_Attempt]) -> bool:
        """Return whether `attempts` mostly failed just before `time`, and one was served later."""
        earlier = [a for a in self._after_faults(attempts) if a.invoke.time <= time]
        recent = [a for a in earlier if a.invoke.time >= time - self._limit] or earlier[-1:]
        return (
            bool(recent)
            and _served_fraction(recent) < 0.5
            and any(attempt.served and attempt.invoke.time > time for attempt in attempts)
        )

    def _find_outages(
        self, group: RequestGroup, attempts: Sequence[_Attempt]
    ) -> Iterator[Disruption]:
        """Yield each outage after the faults: a long series of requests that all failed.

        `attempts` are the requests to examine, and `group` names their operation, node or key.
        """
        served = [attempt for attempt in attempts if attempt.served]
        if not served and not (group.key or group.node):
            return  # It never worked, which is not a matter of recovery.
        last_served = max(
            (a.completion.time for a in served if a.invoke.time < self.faults_end), default=0
        )
        after = self._after_faults(attempts)
        for is_success, run in groupby(after, lambda attempt: attempt.served):
            series = list(run)
            if is_success:
                last_served = max(last_served, *(attempt.completion.time for attempt in series))
                continue
            deadline = max(self.faults_end, last_served) + self._limit
            overdue = [attempt for attempt in series if attempt.invoke.time >= deadline]
            is_overdue = len(overdue) >= MIN_FAILED_ATTEMPTS
            is_over = series[-1] is not after[-1]
            # A burst at the very end is a disruption too if nothing was served for long before it.
            if not (_is_sustained(series) or (is_overdue and not is_over)):
                continue
            # Every node that served the group must have been retried, or one may still serve it.
            tried = {attempt.invoke.node for attempt in overdue or series}
            if (
                UNSET in tried
                or {a.completion.node for a in served} - {UNSET} <= tried | self._damaged_nodes
            ):
                last_failure = series[-1].invoke.time
                yield Disruption(group, last_served, len(series), last_failure, is_over, is_overdue)

    def _find_collapse(
        self, group: RequestGroup, attempts: Sequence[_Attempt]
    ) -> Iterator[Disruption]:
        """Yield the worst period after the faults in which the success rate fell by over half.

        The rate is compared with the rate before the faults. At most one period is yielded.
        `attempts` are the requests to examine, and `group` names their operation, node or key.
        """
        before, after = self._before_faults(attempts), self._after_faults(attempts)
        if not self._has_faults or not after:
            return
        baseline = _served_fraction(before) if len(before) >= MIN_BASELINE_OPS else None
        # Underestimate the baseline, the more so the fewer requests it rests on.
        healthy = 1.0 if baseline is None else sum(a.served for a in before) / (len(before) + 1)
        start, end = _find_worst_period(after, healthy / 2)
        period, rest = after[start:end], after[end:]
        if not _is_sustained(period) or not _is_rate_below(period, healthy * 0.75):
            return
        rate = _served_fraction(period)
        if not rate:
            return  # This is an outage.
        is_over = _is_rate_above(rest, rate)
        deadline = period[0].invoke.time + self._limit
        examined = period if is_over else after[start:]
        overdue = [attempt for attempt in examined if attempt.invoke.time >= deadline]
        if not is_over and _served_fraction(examined) >= healthy / 2:
            return
        yield Disruption(
            group,
            last_served=period[0].invoke.time,
            attempts=len(examined),
            last_failure=period[-1].invoke.time,
            is_over=is_over,
            is_overdue=baseline is not None and _is_rate_below(overdue, healthy / 2),
            served=sum(attempt.served for attempt in examined),
            baseline=baseline,
        )

    def _at_serving_nodes(self, attempts: Sequence[_Attempt]) -> list[_Attempt]:
        """Filter the requests down to those that went to nodes with a high success rate.

        A node qualifies if its success rate is at least half that of the best node. The periods
        before and after the faults are filtered separately. Requests during the faults are dropped.

        This filter matters if only the leader serves requests. The overall success rate then
        depends on how many clients happen to use the leader, so a change of leader would look like
        a failure to recover.
        """
        selected: list[_Attempt] = []
        for period in (self._before_faults(attempts), self._after_faults(attempts)):
            by_node = group_by(period, lambda attempt: attempt.node)
            rates = {
                node: sum(attempt.served for attempt in sent) / (len(sent) + 1)
                for node, sent in by_node.items()
            }
            best = max(rates.values(), default=0)
            selected += [attempt for attempt in period if rates[attempt.node] >= best / 2]
        return selected if self._has_faults else []

    def _min_node_baseline(self) -> int:
        return MIN_BASELINE_OPS * len(self._nodes)

    def _group_by_node(
        self, by_f: Mapping[str, Sequence[_Attempt]]
    ) -> Iterator[tuple[RequestGroup, Sequence[_Attempt]]]:
        """Group the requests by node, in order to check the recovery of each node separately.

        Yields `(group, requests)` for each node, and for each operation on each node. `by_f` holds
        all requests by operation name.

        A node legitimately stops serving if only the leader serves, or if a spare replaces the
        node. An operation is therefore included only if, before the faults, every node served more
        than half of its requests for that operation.

        The faults may have begun too early to measure that. In that case, a node is included only
        if it fails with server errors while all other nodes serve.
        """
        if self._has_shrunk or len(self._nodes) < 2:
            return  # A removed member is not expected to serve.

        def find_serving_nodes(attempts: Sequence[_Attempt]) -> set[NodeId]:
            return {
                node
                for node, sent in group_by(attempts, lambda attempt: attempt.node).items()
                if len(sent) >= MIN_BASELINE_OPS and _served_fraction(sent) > 0.5
            }

        by_node = group_by(self._attempts, lambda attempt: attempt.node)
        if len(self._before_faults(self._attempts)) < self._min_node_baseline():
            idle = set(self._nodes) - find_serving_nodes(self._after_faults(self._attempts))
            idle -= self._damaged_nodes
            for node in idle if len(idle) == 1 else ():
                late = self._after_faults(by_node.get(node, ()))
                if late and all(is_server_error(attempt.completion) for attempt in late):
                    yield RequestGroup(node=node), by_node[node]
            return
        common_fs = [
            f
            for f, attempts in by_f.items()
            if not may_block(attempts[0].invoke)
            and find_serving_nodes(self._before_faults(attempts)) >= set(self._nodes)
        ]
        for node in self._nodes:
            sent = [attempt for attempt in by_node.get(node, ()) if attempt.invoke.f in common_fs]
            yield RequestGroup(node=node), sent
            for f in common_fs:
                yield RequestGroup(f, node), [attempt for attempt in sent if attempt.invoke.f == f]

    def _find_suspect_groups(
        self, attempts: Sequence[_Attempt], groups: Mapping[RequestGroup, Sequence[_Attempt]]
    ) -> Iterator[tuple[RequestGroup, Sequence[_Attempt]]]:
        """Yield those `groups` of `attempts` that seem to stay unavailable after the faults.

        Such a group has a series of consecutive failures that is too long to be chance, given the
        failure rate of the other requests.
        """
        fault_free = self._after_faults(attempts)
        fault_free += self._before_faults(attempts) if self._has_faults else []
        failures = sum(not attempt.served for attempt in fault_free)
        for group, sent in groups.items():
            runs = groupby(self._after_faults(sent), lambda attempt: attempt.served)
            series = max((list(run) for served, run in runs if not served), key=len, default=[])
            if len(series) < MIN_FAILED_ATTEMPTS:
                continue
            # A key that was never written may be rejected as unknown.
            if not any(a.served or is_outage_error(a.completion) for a in sent):
                continue
            other_rate = (failures - len(series) + 1) / (len(fault_free) - len(series) + 2)
            if len(fault_free) > failures and other_rate ** len(series) * len(sent) < (
                SIGNIFICANCE / len(groups)
            ):
                yield group, sent


def _group_by_key(
    scope: RequestGroup, attempts: Sequence[_Attempt]
) -> dict[RequestGroup, list[_Attempt]]:
    """Group the requests of `scope` by key. A request may have several keys."""
    by_key: dict[str, list[_Attempt]] = {}
    for attempt in attempts:
        for key in _list_keys(attempt.invoke):
            by_key.setdefault(key, []).append(attempt)
    return {replace(scope, key=key): sent for key, sent in by_key.items()}


def _find_new_rejection(
    group: RequestGroup, attempts: Sequence[_Attempt], fault_free: Sequence[_Attempt]
) -> Iterator[LastingRejection]:
    """Yield the undeclared rejection that `fault_free` lacks, if none of `attempts` succeeded."""
    known = {str(attempt.completion.code) for attempt in fault_free}
    completions = [attempt.completion for attempt in attempts]
    new = [
        done
        for done in completions
        if _is_undeclared_rejection(done) and str(done.code) not in known
    ]
    if len(new) >= MIN_BASELINE_OPS and not any(done.type == OK for done in completions):
        yield LastingRejection(group, new[0], len(new))


def _is_undeclared_rejection(completion: Op) -> bool:
    if completion.type == OK or completion.code in (ASSERTION_FAILED, UNEXPLAINED_EXCEPTION):
        return False  # Another checker reports these.
    return completion.served is True and completion.declared is not True


def _list_keys(invocation: Op) -> list[str]:
    """Return the key of an operation or, for a custom operation, its fields as "name=value"."""
    if invocation.key is not UNSET:
        return [str(invocation.key)]
    return [f"{name}={value}" for name, value in scalar_fields(invocation).items()]


def _served_fraction(attempts: Sequence[_Attempt]) -> float:
    return sum(attempt.served for attempt in attempts) / len(attempts)


def _is_sustained(attempts: Sequence[_Attempt]) -> bool:
    """Return whether a series of failing requests is long enough to count as a disruption."""
    return (
        len(attempts) >= MIN_FAILED_ATTEMPTS
        and attempts[-1].invoke.time - attempts[0].invoke.time >= MIN_DISRUPTION
    )


def _find_worst_period(attempts: Sequence[_Attempt], rate: float) -> tuple[int, int]:
    """Return the `(start, end)` indices of the stretch of `attempts` that did worst.

    `rate` is the expected fraction of served requests. The worst stretch is the one whose number of
    served requests is furthest below the expected number. This is Kadane's algorithm for the
    maximum subarray.
    """
    worst, bounds, shortfall, start = 0.0, (0, 0), 0.0, 0
    for i, attempt in enumerate(attempts):
        shortfall += rate - attempt.served
        if shortfall <= 0:
            shortfall, start = 0.0, i + 1
        elif shortfall > worst:
            worst, bounds = shortfall, (start, i + 1)
    return bounds


def _is_rate_below(attempts: Sequence[_Attempt], rate: float) -> bool:
    return bool(attempts) and _served_fraction(attempts) < rate and _is_significant(attempts, rate)


def _is_rate_above(attempts: Sequence[_Attempt], rate: float) -> bool:
    return bool(attempts) and _served_fraction(attempts) > rate and _is_significant(attempts, rate)


def _is_significant(attempts: Sequence[_Attempt], rate: float) -> bool:
    """Return whether the fraction of served requests differs significantly from `rate`.

    `rate` is the expected fraction. The difference is significant if the Chernoff bound shows that
    chance is a very unlikely explanation.
    """
    observed = _served_fraction(attempts)
    pairs = ((observed, rate), (1 - observed, 1 - rate))
    divergence = sum(p * math.log(p / q) for p, q in pairs if p)
    return len(attempts) * divergence > -math.log(SIGNIFICANCE)
