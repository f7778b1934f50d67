"""Check that a run tested the system during its faults and episodes.

docs/verdicts.md lists the gaps. Nothing needs to succeed during a kind of fault that always left no
majority, and no update during one that always hit half of the nodes, or left a majority for less
than a second. A plan that expects a violation needs to cover only enough to show it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.run.thresholds import describe_timeouts
from weaklink.harness.analysis.fault_traffic import (
    FaultTraffic,
    TimeSpan,
    find_main_periods,
    merge_fault_periods,
)
from weaklink.harness.analysis.ledger import LedgerEntry
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.clients.read_ops import READ_OPS, is_read
from weaklink.harness.clients.served import PLAIN_READ_OPS
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.catalog import DataEffect, find_recorded_type
from weaklink.nemesis.recorded.episodes import (
    FailoverOutcome,
    RecordedEpisode,
    count_episodes,
    find_episodes,
)
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    QuorumLoss,
    find_fault_intervals,
    find_quorum_losses,
    nemesis_events,
)
from weaklink.nemesis.runtime.target_resolution import NO_ROLE_HOLDER

# Fewer requests may all miss a working system by chance.
_SEVERAL_ATTEMPTS = 5
_MANY_ATTEMPTS = 20
_MIN_FAILOVER_TIME = 950 * MS  # A fault of a second may be recorded as slightly shorter.
_MAX_EPISODES_NAMED = 3
_ALL_READ_OPS = READ_OPS.union(PLAIN_READ_OPS)
_NO_FAILOVER = "`thresholds: {min_ok_ops_during_faults: 0}`"
_OUTAGE_REMEDY = (
    f"If these faults are meant to stop the system, or end before it can fail over, set "
    f"{_NO_FAILOVER} in the plan. To make a long outage a failure, set `max_outage` in `limits`."
)
FAILOVER_REMEDY = (
    "They were a majority, so they should have taken over. Check whether they elect a new leader, "
    "and whether they block on calls to the missing node. If the system is not meant to fail over, "
    f"set {_NO_FAILOVER} in the plan. An outage alone gives the verdict UNKNOWN; to make it FAIL, "
    "add a limit such as `limits: {max_outage: 10s}` to the plan."
)
_ROLE_REMEDY = (
    "If the plan has a `role`, compare its `name` and `names` with what the nodes answer. Without "
    "that key, each episode runs once for each node."
)


class CoverageDemands(Struct, frozen=True, kw_only=True):
    """What a plan requires its run to cover.

    Attributes:
        min_ok_ops: How many operations must succeed during each kind of fault.
        service: Whether each operation must work during faults, if enough nodes are left.
        all_faults: Whether each episode must apply all its faults.
        all_episodes: Whether the run must reach the end of its last episode.
        majority_power_loss: Whether a majority of the nodes must lose power at once.
        unavailable_episodes: Why the machine could not run some episodes, by name.
    """

    min_ok_ops: int = 0
    service: bool = False
    all_faults: bool = False
    all_episodes: bool = False
    majority_power_loss: bool = False
    unavailable_episodes: Mapping[str, str] = {}


class CoverageChecker:
    """Gives the verdict unknown, or reports a gap, for what a run's faults left untested."""

    name = "coverage"

    def __init__(self, demands: CoverageDemands, nodes: Sequence[NodeId]) -> None:
        self._demands = demands
        self._nodes = nodes

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Compare the requests that the system served during faults with the plan's demands."""
        demands = self._demands
        traffic = FaultTraffic(history)
        faults = find_fault_intervals(history)
        episodes = find_episodes(history)
        periods_by_kind = self._list_periods_with_quorum(faults)

        findings = list(_check_successes(history, traffic, periods_by_kind, demands.min_ok_ops))
        gaps = list(_list_unavailable_episodes(demands.unavailable_episodes))
        if demands.all_faults:
            findings += _find_skipped_faults(history, episodes)
        if demands.all_episodes:
            gaps += _find_remaining_episodes(episodes)
        if demands.service and episodes:
            findings += _find_missing_failovers(episodes)
            served = _select_by_failover(
                episodes, FailoverOutcome.SERVED, FailoverOutcome.NOT_NEEDED
            )
            gaps += _find_stopped_operations(traffic, find_main_periods(served, faults))
        elif demands.service and not findings:
            gaps += self._check_timed_service(traffic, faults, periods_by_kind)
        if demands.majority_power_loss:
            gaps += _check_power_losses(faults, self._nodes)

        if not findings:
            return CheckResult(Verdict.VALID, gaps=tuple(gaps))
        message = "; ".join(map(str, findings))
        return CheckResult(Verdict.UNKNOWN, message, findings=tuple(findings), gaps=tuple(gaps))

    def _check_timed_service(
        self,
        traffic: FaultTraffic,
        faults: Sequence[FaultInterval],
        periods_by_kind: Mapping[str, Sequence[TimeSpan]],
    ) -> list[Gap]:
        """Return the gaps of the kinds of fault that gave the system a chance to serve."""
        losses = find_quorum_losses(faults, self._nodes)
        kinds = {fault.kind for fault in faults if _permits_service(fault, self._nodes, losses)}
        tolerable = {kind: periods for kind, periods in periods_by_kind.items() if kind in kinds}
        if gaps := list(_find_stopped_updates(traffic, tolerable)):
            return gaps
        periods = merge_fault_periods(fault for fault in faults if fault.kind in tolerable)
        return list(_find_stopped_operations(traffic, periods))

    def _list_periods_with_quorum(
        self, faults: Sequence[FaultInterval]
    ) -> dict[str, list[TimeSpan]]:
        """Return the periods of each kind of fault, unless it always took the quorum away."""
        losses = find_quorum_losses(faults, self._nodes)
        return {
            kind: merge_fault_periods(injections)
            for kind, injections in group_by(faults, lambda fault: fault.kind).items()
            if not all(_mostly_lacks_quorum(fault, losses) for fault in injections)
        }


def _permits_service(
    fault: FaultInterval, nodes: Sequence[NodeId], losses: Sequence[QuorumLoss]
) -> bool:
    """Return whether a fault spared a majority of the nodes, and left them time to take over.

    Other faults may stop the updates of a correct system, as a full disk on every node does. Time
    in which another fault took the majority away does not count.
    """
    is_minority = 2 * len(set(nodes).intersection(fault.nodes)) < len(nodes)
    time_with_quorum = fault.effect_end - fault.start - _measure_quorum_loss(fault, losses)
    return is_minority and time_with_quorum >= _MIN_FAILOVER_TIME


def _measure_quorum_loss(fault: FaultInterval, losses: Sequence[QuorumLoss]) -> Nanos:
    overlaps = (min(fault.effect_end, loss.end) - max(fault.start, loss.start) for loss in losses)
    return sum(max(0, overlap) for overlap in overlaps)


def _mostly_lacks_quorum(fault: FaultInterval, losses: Sequence[QuorumLoss]) -> bool:
    return 2 * _measure_quorum_loss(fault, losses) > fault.effect_end - fault.start


def _list_progress(traffic: FaultTraffic, periods: Sequence[TimeSpan]) -> list[LedgerEntry]:
    """Return the successes, and the denials of a lock, which are all that a held lock permits."""
    return [
        request
        for request in traffic.list_served(periods)
        if request.call.is_ok or request.operation == "acquire"
    ]


def _check_successes(
    history: History,
    traffic: FaultTraffic,
    periods_by_kind: Mapping[str, Sequence[TimeSpan]],
    minimum: int,
) -> Iterator[Finding]:
    """Yield one finding for all kinds of fault during which too few operations succeeded."""
    counts = {
        kind: count
        for kind, periods in periods_by_kind.items()
        if (count := len(_list_progress(traffic, periods))) < minimum
    }
    if not counts:
        return
    stopping = [
        f"`{kind}`"
        for kind, count in counts.items()
        if not count and len(traffic.list_stopped(periods_by_kind[kind])) >= _SEVERAL_ATTEMPTS
    ]
    if stopping:
        message = (
            "the system was safe but unavailable: no operation succeeded during "
            f"{join_with_conjunction(stopping, 'or')} faults"
        )
        remedy = _OUTAGE_REMEDY
    else:
        phrases = [
            f"{pluralize(count, 'operation')} succeeded during `{kind}` faults"
            for kind, count in counts.items()
        ]
        shortfall = (
            f"too little observed: {join_with_conjunction(phrases, 'and')}, but "
            f"`thresholds.min_ok_ops_during_faults` requires {minimum:,}"
        )
        message = "; ".join([shortfall, *describe_timeouts(history)])
        remedy = (
            "Increase the faults' `duration`. If so few are expected, set "
            f"`thresholds: {{min_ok_ops_during_faults: {min(counts.values())}}}` in the plan."
        )
    yield FindingCode.TOO_FEW_OPERATIONS.finding(message, remedy=remedy, faults=counts)


def _is_update(request: LedgerEntry) -> bool:
    return not is_read(request.call.invoke, _ALL_READ_OPS)


def _find_stopped_updates(
    traffic: FaultTraffic, periods_by_kind: Mapping[str, Sequence[TimeSpan]]
) -> Iterator[Gap]:
    """Yield a gap for each kind of fault during which the system served only reads."""
    for kind, periods in periods_by_kind.items():
        # An update that was sent before a fault may have passed the affected node already.
        if any(
            _is_update(request) and request.start >= period[0]
            for period in periods
            for request in _list_progress(traffic, [period])
        ):
            continue
        attempts = sum(map(_is_update, traffic.list_stopped(periods)))
        if attempts >= _SEVERAL_ATTEMPTS:
            yield Gap(
                GapCode.OPERATION_NOT_TESTED,
                f"during `{kind}` faults, the system served none of {attempts:,} updates",
                _OUTAGE_REMEDY,
            )


def _find_stopped_operations(traffic: FaultTraffic, periods: Sequence[TimeSpan]) -> Iterator[Gap]:
    """Yield a gap for each operation that the system never served in any of `periods`."""
    served = {request.operation for request in traffic.list_served(periods)}
    attempts = Counter(request.operation for request in traffic.list_stopped(periods))
    for operation, count in sorted(attempts.items()):
        if operation not in served and count >= _MANY_ATTEMPTS:
            yield Gap(
                GapCode.OPERATION_NOT_TESTED,
                f"during faults, the system served none of {count:,} `{operation}` operations",
                f"Look for the cause in their errors. If it is expected, set {_NO_FAILOVER} in "
                "the plan.",
            )


def _check_power_losses(faults: Sequence[FaultInterval], nodes: Sequence[NodeId]) -> Iterator[Gap]:
    """Yield a gap if nodes lost power, but never a majority of them at the same time."""
    cuts = [
        fault
        for fault in faults
        if find_recorded_type(fault.f, fault.package).data_effect is DataEffect.LOSES_UNSYNCED
    ]
    losses = find_quorum_losses(cuts, nodes)
    if cuts and not any(2 * len(loss.unavailable) > len(nodes) for loss in losses):
        yield Gap(
            GapCode.DURABILITY_NOT_TESTED,
            "a majority of the nodes never lost power, so the others could restore any write that "
            "was not synced",
            "Give `lose-unsynced` the option `targets: all`. To test only the loss of one node, "
            "write `targets: one`.",
        )


def _list_unavailable_episodes(reasons: Mapping[str, str]) -> Iterator[Gap]:
    for name, reason in reasons.items():
        yield Gap(
            GapCode.EPISODE_UNAVAILABLE,
            f"the episode `{name}` could not run in full: {reason}",
            "See what this machine lacks with `weaklink doctor`, or list the episode in "
            "`excluded_episodes`.",
        )


def _find_remaining_episodes(episodes: Sequence[RecordedEpisode]) -> Iterator[Gap]:
    """Yield a gap if the run ended before each of the plan's episodes had run once."""
    if count_episodes(episodes).is_complete:
        return
    message = "the run ended before its first episode"
    if episodes:
        message = f"the run stopped early, and got only as far as {episodes[-1].title}"
    yield Gap(
        GapCode.RUN_NOT_FINISHED,
        message,
        "A run usually stops early because the system failed or stopped answering, which may be a "
        "bug. Fix that first, and run the plan again.",
    )


def _find_skipped_faults(
    history: History, episodes: Sequence[RecordedEpisode]
) -> Iterator[Finding]:
    """Yield a finding for each fault that an episode could not apply."""
    by_package: dict[str, list[RecordedEpisode]] = {}
    for episode in episodes:
        for package in episode.outcome.skipped_faults if episode.outcome else ():
            by_package.setdefault(package, []).append(episode)
    events = group_by(nemesis_events(history), lambda event: event.package or event.kind)
    for package, affected in by_package.items():
        skips = [event for event in events.get(package, ()) if event.state == "skipped"]
        name = skips[0].name if skips else package
        reason = f" ({skips[0].reason})" if skips and skips[0].reason else ""
        lacks_role = any(skip.reason.startswith(NO_ROLE_HOLDER) for skip in skips)
        yield FindingCode.FAULT_NOT_APPLIED.finding(
            f"{name} was not applied in {_name_episodes(affected)}{reason}",
            remedy=_ROLE_REMEDY if lacks_role else "",
            fault=skips[0].kind if skips else None,
            episodes=[episode.header.number for episode in affected],
        )


def _find_missing_failovers(episodes: Sequence[RecordedEpisode]) -> Iterator[Finding]:
    """Yield one finding for all episodes in which the remaining nodes served no update."""
    if unserved := _select_by_failover(episodes, FailoverOutcome.UNSERVED):
        yield FindingCode.TOO_FEW_OPERATIONS.finding(
            f"the other nodes accepted no write during {_name_episodes(unserved)}",
            remedy=FAILOVER_REMEDY,
            episodes=[episode.header.number for episode in unserved],
        )


def _select_by_failover(
    episodes: Sequence[RecordedEpisode], *failovers: FailoverOutcome
) -> list[RecordedEpisode]:
    return [
        episode for episode in episodes if episode.outcome and episode.outcome.failover in failovers
    ]


def _name_episodes(episodes: Sequence[RecordedEpisode]) -> str:
    labels = list(dict.fromkeys(f"`{episode.label}`" for episode in episodes))
    names = labels[:_MAX_EPISODES_NAMED]
    if more := len(labels) - len(names):
        names.append(f"{more:,} more")
    noun = "episode" if len(labels) == 1 else "episodes"
    return f"the {noun} {join_with_conjunction(names, 'and')}"
