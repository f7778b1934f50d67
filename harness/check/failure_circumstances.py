"""Find the circumstances of a run's violations: the episode or faults, the node and the proof.

Files of accepted failures store these phrases, so rewording one makes accepted failures look new.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from string import digits
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.check.accepted_failures import format_signature
from weaklink.harness.check.episode_verdicts import blame_visit, has_drawn_episodes
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.swimlanes import index_calls
from weaklink.harness.results.circumstances import NO_EPISODE, Circumstances
from weaklink.harness.results.outcomes import CheckOutcome, failure_signatures
from weaklink.harness.results.signature import FailureSignature
from weaklink.nemesis.recorded.episodes import RecordedEpisode, find_episodes
from weaklink.nemesis.recorded.intervals import LEADING_ROLES, FaultInterval, find_fault_intervals

# A node is new in its role if it reported it this close to the failure. A program's role is polled,
# so the report may come after the first requests that it served in that role.
ROLE_CHANGE_MARGIN = 500 * MS


class _Moment(NamedTuple):
    """When a violation became visible, and at which node, if that is known.

    `cause_time` is earlier for a lost write: it is that of the first fault after the write.
    """

    time: Nanos
    cause_time: Nanos
    node: NodeId
    proof: str = ""


def find_circumstances(
    plan: Plan,
    history: History,
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
) -> dict[str, tuple[Circumstances, ...]]:
    """Return the distinct circumstances of each unexpected finding, in the order of time.

    A later occurrence counts like the first, or an accepted bug would hide one that follows it.
    Unknown verdicts are included only next to a failed check, which may be their cause.
    """
    if all(outcome.exit_code != EXIT_FAILED for outcome in outcomes.values()):
        return {}
    faults = find_fault_intervals(history)
    visits = find_episodes(history)

    def name_episode(finding: Finding, anomaly: Anomaly | None) -> str:
        index = None if has_drawn_episodes(plan) else blame_visit(visits, finding, anomaly)
        return NO_EPISODE if index is None else visits[index].header.name

    found: dict[FailureSignature, dict[Circumstances, None]] = {}
    for check, outcome in outcomes.items():
        found |= {signature: {} for signature in failure_signatures({check: outcome})}
        if not outcome.exit_code or outcome.verdict == Verdict.VALID:
            continue
        moments = _list_moments(history, results[check], outcome)
        for finding, anomaly, moment in sorted(moments, key=lambda each: each[2]):
            one = _describe_moment(history, faults, visits, moment)
            if episode := name_episode(finding, anomaly):
                one = replace(one, faults="", episode=episode)
            signature = FailureSignature.from_finding(check, outcome.verdict, finding)
            found.setdefault(signature, {})[one] = None
        for finding in outcome.findings:
            distinct = found[FailureSignature.from_finding(check, outcome.verdict, finding)]
            if not distinct and (episode := name_episode(finding, None)):
                distinct[Circumstances(episode=episode)] = None
    return {format_signature(plan, each): tuple(distinct) for each, distinct in found.items()}


def _list_moments(
    history: History, result: CheckResult, outcome: CheckOutcome
) -> Iterator[tuple[Finding, Anomaly | None, _Moment]]:
    for anomaly in result.anomalies:
        calls = index_calls(history, anomaly.proof.ops)
        culprit = anomaly.proof.culprit
        call = None if culprit is None else calls.pop(culprit, None)
        time = call.end_time if call else anomaly.window[1]
        moment = _Moment(time, anomaly.next_fault_time or time, "")
        if call:
            moment = moment._replace(
                node=call.served_by, proof=_describe_proof(call, calls.values())
            )
        yield anomaly.finding or outcome.findings[0], anomaly, moment
    if result.anomalies:
        return
    for finding in outcome.findings:
        if isinstance(time_ns := finding.details.get("time_ns"), int):
            yield finding, None, _Moment(time_ns, time_ns, str(finding.details.get("node", "")))


def _describe_proof(culprit: Call, others: Collection[Call]) -> str:
    """Say whether an operation contradicts one like itself.

    A read that misses what another read saw, for example, may follow a premature read. One that
    misses only acknowledged writes is simply stale.
    """
    if not others:
        return ""
    if any(other.invoke.f == culprit.invoke.f for other in others):
        return f"against another {culprit.invoke.f}"
    return "against other operations"


def _describe_moment(
    history: History,
    faults: Sequence[FaultInterval],
    episodes: Sequence[RecordedEpisode],
    moment: _Moment,
) -> Circumstances:
    time = moment.cause_time
    faults = [fault for fault in faults if fault.onset <= time]
    last_fault = max(faults, key=lambda fault: fault.onset, default=None)
    is_targeted = last_fault is not None and moment.node in last_fault.nodes
    node = _describe_node(history, moment, is_targeted=is_targeted)

    episodes = [episode for episode in episodes if episode.start <= time]
    if not episodes:
        return Circumstances(_describe_faults(faults, time), node, moment.proof)
    return Circumstances(f"in episode {episodes[-1].header.scenario}", node, moment.proof)


def _describe_faults(faults: Sequence[FaultInterval], time: Nanos) -> str:
    """Name the kinds of fault that are active at `time`, and the last one if that is over."""
    if not faults:
        return "before any fault"
    active = [fault for fault in faults if time <= fault.end or not fault.ended]
    phrases = []
    if active:
        phrases.append("during " + " and ".join(sorted({fault.name for fault in active})))
    last_fault = max(faults, key=lambda fault: fault.onset)
    if last_fault not in active:
        phrases.append(f"after {last_fault.name}")
    return " ".join(phrases)


def _describe_node(history: History, moment: _Moment, *, is_targeted: bool) -> str:
    """Name a node by its role, its service, and whether the last fault was aimed at it."""
    if not moment.node:
        return ""
    service = moment.node.rstrip(digits)
    words = ["at a"]
    if is_targeted:
        words.append("targeted")
    words.append(_find_role(history, moment.node, moment.time) or "node")
    if service not in ("", "n"):
        words.append(f"of {service}")
    return " ".join(words)


def _find_role(history: History, node: NodeId, time: Nanos) -> str:
    """Return a node's role at `time`, such as "follower" or "new leader", or "" if it has none."""
    role = ""
    is_new = False
    for op in history.observations("role"):
        if op.node != node or not op.value or not isinstance(op.value, list):
            continue
        reported = str(op.value[0])  # A program may have custom roles.
        if reported == role:
            continue
        if op.time > time + ROLE_CHANGE_MARGIN:
            break
        is_leading = reported in LEADING_ROLES
        if op.time <= time or (is_leading and role not in LEADING_ROLES):
            is_new = bool(role) and is_leading and op.time >= time - ROLE_CHANGE_MARGIN
            role = reported
    return f"new {role}" if is_new else role
