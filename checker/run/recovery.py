"""Find operations or nodes that worked before the faults but not after them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.base.violation import ConsistencyRule, Violation
from weaklink.harness.analysis.fault_intervals import find_fault_intervals, nemesis_events
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK

MIN_FAILED_ATTEMPTS = 5  # Failures needed to conclude that something stopped working.
MIN_BASELINE_OPS = 3  # Operations needed to conclude that a node was serving.

READ_OPS = ("read", "get", "exists", "getData", "getChildren")
# Operations that a healthy system never rejects indefinitely, unlike a compare-and-set, the
# acquisition of a held lock, or a dequeue from an empty queue.
UNCONDITIONAL_OPS = frozenset(
    {*READ_OPS, "elements", "write", "put", "set", "add", "append", "insert", "increment",
     "enqueue", "push", "send"}
)  # fmt: skip
# Errors that describe the data, and therefore count as being served.
APPLICATION_ERRORS = frozenset(
    {"precondition-failed", "bad-version", "empty", "present", "absent", "no-node", "node-exists",
     "not-empty", "no-children-for-ephemerals", "too-large"}
)  # fmt: skip
# Operations that may time out in a healthy system, because the lock is held or the queue is empty.
BLOCKING_OPS = frozenset(
    {"acquire", "lock", "take", "dequeue", "pop", "poll", "receive", "reserve"}
)
# Errors with these prefixes mean that the request was not served.
OUTAGE_ERROR_PREFIXES = ("connection-lost", "unavailable", "status-5")
# The client skipped the request, for example because it did not hold the lock.
NOT_SENT_ERROR = "not-asked"


def is_served(call: Call) -> bool:
    """Return whether a call succeeded, or failed in a way that a healthy system allows."""
    completion = call.completion
    if completion is None or completion.type == OK:
        return completion is not None
    error_code = str(completion.code)
    if error_code == "timeout":
        return completion.f in BLOCKING_OPS
    if completion.f in UNCONDITIONAL_OPS:
        return error_code in APPLICATION_ERRORS
    return completion.type == FAIL and not error_code.startswith(OUTAGE_ERROR_PREFIXES)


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


UNKNOWN_PLACEMENT = ClientPlacement()


def find_recovery_failure(
    history: History, placement: ClientPlacement, recovery_time: Nanos
) -> Violation | None:
    """Return a violation if an operation or a node stopped working permanently.

    Only attempts that start at least `recovery_time` nanoseconds after the last fault count, and
    there must be `MIN_FAILED_ATTEMPTS` of them.
    """
    faults = find_fault_intervals(history)
    if not all(fault.ended for fault in faults):
        return None
    faults_end = max((fault.end for fault in faults), default=0)
    if unserved := _find_unserved_groups(
        _group_sent_calls(history.calls), faults_end, recovery_time
    ):
        since = max(unserved.values())
        is_total = not any(call.end_time > since for call in history.calls if is_served(call))
        subject = "operation" if is_total else " or ".join(unserved)
        fields = {"operations": None if is_total else ",".join(sorted(unserved)), "time_ns": since}
        message = f"no {subject} succeeded after {format_duration(since)}"
        return _explain_permanent_outage(FindingCode.SERVICE_STOPPED, message, faults_end, fields)
    faults_start = min((fault.start for fault in faults), default=history.end_time + 1)
    for node, f, since in _find_unserved_nodes(
        history, placement, (faults_start, faults_end), recovery_time
    ):
        subject = f"no successful {f}" if f else "no response"
        fields = {"operations": f or None, "node": node, "time_ns": since}
        message = f"clients at {node} got {subject} after {format_duration(since)}"
        return _explain_permanent_outage(
            FindingCode.NODE_STOPPED_SERVING, message, faults_end, fields
        )
    return None


def _explain_permanent_outage(
    code: FindingCode, message: str, faults_end: Nanos, fields: Mapping[str, Any]
) -> Violation:
    """Build the violation for a system or node that stopped serving and never resumed.

    `faults_end` is when the last fault ended, or 0 if there were no faults.
    """
    name = "never recovered" if faults_end else "stopped working"
    context = (
        f"the last fault ended at {format_duration(faults_end)}"
        if faults_end
        else "there was no fault"
    )
    rule = ConsistencyRule(code, name, f"the system {name}: {message}")
    return Violation(
        rule, f"{message}, though {context}", fields={**fields, "after_faults": bool(faults_end)}
    )


def _group_sent_calls(calls: Iterable[Call]) -> dict[str, list[Call]]:
    """Group the calls by operation name, omitting those that the client never sent."""
    sent = (call for call in calls if call.last_op.code != NOT_SENT_ERROR)
    return group_by(sent, lambda call: call.invoke.f)


def _find_unserved_groups(
    groups: Mapping[str, Sequence[Call]], faults_end: Nanos, recovery_time: Nanos
) -> dict[str, Nanos]:
    """Map each group of calls that stopped being served to the time of its last response.

    A group counts as stopped if it was served at least once, and `MIN_FAILED_ATTEMPTS` later calls
    all failed. Those calls must start at least `recovery_time` after both the last response and
    `faults_end`.
    """
    unserved = {}
    for name, calls in groups.items():
        served = [call for call in calls if is_served(call)]
        last_served = max((call.end_time for call in served), default=None)
        if last_served is None:
            continue
        deadline = max(faults_end, last_served) + recovery_time
        tried = [c.invoke.node for c in calls if c.invoke.time >= deadline and c.completion]
        nodes = {call.last_op.node for call in served} - {UNSET}
        # Every node that served the group must have been retried, or one may still serve it.
        if len(tried) >= MIN_FAILED_ATTEMPTS and (UNSET in tried or nodes <= {*tried}):
            unserved[name] = last_served
    return unserved


def _find_unserved_nodes(
    history: History,
    placement: ClientPlacement,
    fault_span: tuple[Nanos, Nanos],
    recovery_time: Nanos,
) -> Iterator[tuple[NodeId, str, Nanos]]:
    """Yield the nodes that stopped serving some or all operations.

    A node legitimately stops serving if only the leader serves, or if a spare replaces it. An
    operation is therefore checked only if every node served more than half of its requests before
    the faults, which cannot happen if one node serves at a time.

    Yields:
        `(node, f, time of the last response)`. `f` is "" if the node serves no operation at all.
    """
    faults_start, faults_end = fault_span
    evidence = [event.evidence for event in nemesis_events(history)]
    if sum(counts.get("removed", 0) - counts.get("added", 0) for counts in evidence) > 0:
        return  # A removed member is not expected to serve.
    by_node = {
        node: _group_sent_calls(calls)
        for node, calls in placement.group_calls_by_node(history).items()
    }

    def served_before_faults(calls: Sequence[Call]) -> bool:
        baseline = [is_served(call) for call in calls if call.end_time < faults_start]
        return len(baseline) >= MIN_BASELINE_OPS and sum(baseline) > len(baseline) / 2

    sent = _group_sent_calls(call for call in history.calls if call.invoke.f not in BLOCKING_OPS)
    common_fs = [
        f
        for f in sent
        if all(served_before_faults(node_calls.get(f, [])) for node_calls in by_node.values())
    ]
    for node, by_f in by_node.items():
        per_f = {f: by_f[f] for f in common_fs}
        combined = {"": [call for calls in per_f.values() for call in calls]}
        for groups in (combined, per_f):
            for f, since in _find_unserved_groups(groups, faults_end, recovery_time).items():
                yield node, f, since
