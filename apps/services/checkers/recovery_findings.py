"""Describe the disruptions of custom operations as findings and gaps."""

from __future__ import annotations

import math
from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.apps.services.checkers.recovery_analysis import (
    ALL_REQUESTS,
    Disruption,
    RecoveryAnalysis,
    RequestGroup,
)
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.run.recovery import MORE_REQUESTS_REMEDY
from weaklink.harness.analysis.outages import Outage
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.interfaces.service_check import MIN_RECOVERY_TIME


def is_held_by_delay(found: Disruption, analysis: RecoveryAnalysis) -> bool:
    """Return whether a disruption began during a healed delay, and had no time to end after it."""
    has_begun = found.failures[0].time < analysis.delays_end
    return has_begun and found.last_failure < analysis.delays_end + MIN_RECOVERY_TIME


def may_be_idle_by_design(found: Disruption, analysis: RecoveryAnalysis) -> bool:
    """Return whether a node was never seen to work alongside another, despite the chance."""
    if found.has_baseline or not found.group.node:
        return False
    return not (analysis.has_early_fault() or is_held_by_delay(found, analysis))


def describe_final_failures(analysis: RecoveryAnalysis, longest: Outage) -> str:
    """Mention that the run ended with failures, although they are too few for a disruption."""
    failures = [
        attempt
        for attempt in analysis.list_final_failures()
        if not attempt.excuse or attempt.completion.time == longest.end
    ]
    if not failures:
        return ""
    return f", but the run ended with {pluralize(len(failures), 'unserved request')}"


def describe_late_nodes(analysis: RecoveryAnalysis) -> str:
    """Name the nodes whose clients were not served in time, if any are known."""
    groups = [found.group for found in analysis.disruptions if found.is_overdue]
    nodes = sorted({group.node for group in groups if group.node})
    return f" (late for clients at {', '.join(nodes)})" if nodes else ""


def describe_disruption(found: Disruption) -> str:
    """Describe a loss of service, as in "no write succeeded after 3 s".

    `found` identifies the affected requests, and when they were last served.
    """
    group = found.group
    since = f"after {format_duration(found.last_served)}" if found.last_served else "at any time"
    if not found.is_total:
        requests = f"{group.f} requests".strip()
        if group.node:
            requests += f" to {group.node}"
        served = found.attempts - len(found.failures)
        return f"only {served} of {found.attempts} {requests} were served {since}"
    if group.created_before is not None:
        return f"no {group.f} succeeded {since} for {describe_old_values(group)}"
    subject = group.f or "operation"
    if group.key:
        subject += f" of key {group.key}"
    if not group.node:
        return f"no {subject} succeeded {since}"
    outcome = f"no successful {subject}" if group.f else "no response"
    return f"clients at {group.node} got {outcome} {since}"


def describe_old_values(group: RequestGroup) -> str:
    return f"any {group.key} from before the fault at {format_duration(group.created_before or 0)}"


def explain_permanent_disruption(
    disruptions: Sequence[Disruption], faults_end: Nanos, watched: Nanos = 0
) -> Violation:
    """Return the violation to report when the system permanently stopped serving.

    Each of `disruptions` describes a group of requests that was never served normally again. The
    violation reports the most severe one. `faults_end` is when the last fault ended, or 0 if there
    were no faults. `watched` is how long clients continued after that, or 0 to omit it.
    """
    found = min(
        disruptions, key=lambda disruption: (bool(disruption.group.key), not disruption.is_total)
    )
    group = found.group
    operations = group.f
    if not found.is_total:
        code = FindingCode.SUCCESS_RATE_COLLAPSED
    elif group.key:
        code = FindingCode.KEY_UNAVAILABLE
    elif group.node:
        code = FindingCode.NODE_STOPPED_SERVING
    else:
        code = FindingCode.SERVICE_STOPPED
    if code == FindingCode.SERVICE_STOPPED and group != ALL_REQUESTS:
        stopped = [
            disruption
            for disruption in disruptions
            if disruption.is_total and not (disruption.group.node or disruption.group.key)
        ]
        names = list(dict.fromkeys(disruption.group.f for disruption in stopped))
        operations = ",".join(sorted(names))
        since = max(disruption.last_served for disruption in stopped)
        found = replace(found, group=replace(group, f=" or ".join(names)), last_served=since)

    fields = {
        "operations": operations or None,
        "node": group.node or None,
        "key": group.key or None,
        "time_ns": found.last_served,
        "attempts": found.attempts,
        "served": found.attempts - len(found.failures),
        "after_faults": bool(faults_end),
    }
    message = describe_disruption(found)
    name = "never recovered" if faults_end else "stopped working"
    context = (
        f"the last fault ended at {format_duration(faults_end)}"
        if faults_end
        else "there was no fault"
    )
    if watched:
        message += f" (watched for {watched // SECOND} s)"
    rule = code.rule.reword(label=name, headline=f"the system {name}: {message}")
    return Violation(rule, f"{message}, though {context}", fields=fields)


def explain_undecided_disruption(found: Disruption) -> Finding:
    """Return the finding for a loss of service that may or may not be permanent.

    `found` describes requests that were still failing when the run ended. The run has too few
    requests to prove a violation.
    """
    return FindingCode.RECOVERY_NOT_OBSERVED.finding(
        f"{describe_disruption(found)}, but the run has too few requests to tell whether that is "
        "permanent",
        remedy=MORE_REQUESTS_REMEDY,
        operations=found.group.f or None,
        node=found.group.node or None,
        key=found.group.key or None,
        time_ns=found.last_served,
    )


def explain_pending_delays(found: Disruption, analysis: RecoveryAnalysis) -> Finding:
    """Return the finding for a disruption that a healed delay may still be causing."""
    needed_s = math.ceil((analysis.delays_end - analysis.faults_end + MIN_RECOVERY_TIME) / SECOND)
    return replace(
        explain_undecided_disruption(found),
        message=f"{describe_disruption(found)}, but the delay outlasts its healing: messages or "
        f"syncs were held until {format_duration(analysis.delays_end)}",
        remedy=f"Shorten the fault's `delay`, or wait for it with `recovery_time: {needed_s}s`.",
    )


def explain_idle_node(found: Disruption) -> Gap:
    """Return the gap for a node that does not serve, and that may never have been meant to."""
    node = found.group.node
    return Gap(
        GapCode.NODE_NOT_SERVING,
        f"{describe_disruption(found)} (last error: {found.failures[-1].code}), and the run does "
        f"not show whether {node} is meant to serve while other nodes do",
        f"Look for the cause in the log of {node}. If only the leader serves, have the client "
        "report a follower's refusal with the error `not-leader`.",
    )
