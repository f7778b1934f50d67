"""Check that each fault was applied and had an effect.

A run proves nothing about a fault that never happened.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.analysis.operation_counts import count_operations
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.history import History
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import WITHOUT_FILES, resolve_count
from weaklink.nemesis.catalog import DataEffect, NodeEffect, find_fault_kind
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    NemesisEvent,
    find_fault_intervals,
    nemesis_events,
)
from weaklink.nemesis.targets import NameKind, parse_name

INSTALLED = "installed"

# These effects may stop or pause a node, so that other faults cannot hit it.
_STOPPING_EFFECTS = (NodeEffect.PAUSED, NodeEffect.DOWN, NodeEffect.RESTARTED, NodeEffect.UNKNOWN)
_UNSYNCED_REMEDY = (
    "To leave data unsynced for longer, add the fault `{fault: slow-disk, targets: all, at: 0s}`."
)
_NO_FILES_REMEDY = (
    "If the system stores its files elsewhere, give it `{data}`. If it is not durable, "
    "test it with `nemesis: standard`, and `durable: false` under `system`."
)
_BYPASS_REMEDY = (
    "Give the program its peers' addresses only through placeholders, and let it advertise "
    "`{public_client}`. Or use `network_backend: nft`; `weaklink doctor` says what that needs."
)
_WIPE_REMEDY = "Add nodes, or let the fault end at a time when the other members are healthy."
_REQUEST_REMEDY = (
    "Correct the request or command that failed. If it is slow, raise `admin_timeout`."
)
_OVERLAP_REMEDY = "Change the faults' `at`, `duration` or `targets`, so that they do not overlap."
_AWAITED_EVENT_REMEDY = (
    "Check that the event can occur as written, and make the run reach it, for example with more "
    "data or a longer --time-limit."
)


class FaultsAppliedChecker:
    """Checks that every nemesis package was applied at least once and had an effect.

    Otherwise the verdict is unknown. This includes a package that was only healed, because the run
    ended before its first start; one that other faults kept from some of its targets in every
    injection; and a rolling fault that never reached its last node.

    Args:
        expected_kinds: The kinds of fault that the nemesis must have tried to start.
        required: If false, only collect the metrics; the verdict is always valid.
        requires_overlap: Whether an operation must have been in progress during some fault.
        nodes: The nodes that a target such as `all` refers to, unless it names a service.
        missed_events: For each package that waits for an event instead of a time, why it did not
            start if it never does, such as "its trigger `leader` never matched".
        in_episodes: Whether the faults form episodes. The check `coverage` then reports those that
            were not applied, and this one only those without an effect.
        optional_effects: The packages that need not have an effect.
    """

    name = "faults-applied"

    def __init__(
        self,
        expected_kinds: Sequence[str] = (),
        *,
        required: bool = True,
        requires_overlap: bool = False,
        nodes: Sequence[str] = (),
        missed_events: Mapping[str, str] | None = None,
        in_episodes: bool = False,
        optional_effects: Collection[str] = (),
    ) -> None:
        self._expected_kinds = () if in_episodes else tuple(expected_kinds)
        self.required = required
        self._requires_overlap = requires_overlap
        self._nodes = nodes
        self.missed_events = missed_events or {}
        self.in_episodes = in_episodes
        self.optional_effects = optional_effects

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that each configured fault was applied at least once and had an effect.

        For each fault, the result's `data` counts the attempts, the successful starts and the
        effects.
        """
        packages = sorted(_events_by_package(history).items())
        kinds = {kind for (kind, _), _ in packages}
        problems = [
            self._explain_not_started(kind, kind, kind)
            for kind in self._expected_kinds
            if kind not in kinds
        ]
        data = {}
        faults = find_fault_intervals(history)
        for (kind, package), fault_events in packages:
            data[f"{kind} {package}" if package else kind] = metrics = _count_effects(fault_events)
            if metrics.get("bypassed"):
                problems.append(_explain_bypass(kind, fault_events[0].name))
                continue
            is_optional = (package or kind) in self.optional_effects  # A sole package has no name.
            if is_optional or (self.in_episodes and not metrics["installed"]):
                continue
            if not metrics["scheduled"]:  # Only the final heal ran.
                problems.append(
                    self._explain_not_started(kind, package or kind, fault_events[0].name)
                )
                continue
            others = [fault for fault in faults if (fault.kind, fault.package) != (kind, package)]
            problem = _check_package(kind, fault_events, Counter(metrics), others)
            if problem is None and fault_events[0].type.scope.is_per_node:
                problem = _check_targets(kind, fault_events, others, self._nodes)
            if problem:
                problems.append(problem)
        if self.required and self._requires_overlap and not problems:
            if problem := self._check_overlap(history, faults):
                problems.append(problem)

        if problems and self.required:
            cause = _describe_problems(problems)
            return CheckResult(Verdict.UNKNOWN, cause, data, findings=tuple(problems))
        return CheckResult(Verdict.VALID, None, data)

    def _explain_not_started(self, kind: str, package: str, name: str) -> Finding:
        if package not in self.missed_events or kind == catalog.STEP.kind:
            return _not_scheduled_finding(kind, name)
        return FindingCode.FAULT_NOT_SCHEDULED.finding(
            f"the `{name}` fault did not start, because {self.missed_events[package]}",
            remedy=_AWAITED_EVENT_REMEDY,
            fault=kind,
        )

    def _check_overlap(self, history: History, faults: Sequence[FaultInterval]) -> Finding | None:
        """Return a finding if there were faults, but no operation was in progress during any."""
        # A reset takes no time. It affects the operations that use the connections later.
        if all(fault.type is catalog.RESET for fault in faults) or any(
            counts.attempted_during_faults for counts in count_operations(history, faults).values()
        ):
            return None
        return FindingCode.NO_OPERATION_DURING_FAULTS.finding(
            "no operation was attempted while a fault was active"
        )


def _events_by_package(history: History) -> dict[tuple[str, str], list[NemesisEvent]]:
    """Group the nemesis events by `(fault kind, package name)`.

    A nemesis package is one configured fault, and a plan may have several of the same kind. An
    event without a result that names no known package is grouped with the first one of its kind.
    """
    packages: dict[tuple[str, str], list[NemesisEvent]] = {}
    for event in sorted(nemesis_events(history), key=_lacks_report):
        if kind := find_fault_kind(event.f):
            name = kind.name, event.package
            if _lacks_report(event) and name not in packages:
                name = next((name for name in packages if name[0] == kind.name), (kind.name, ""))
            packages.setdefault(name, []).append(event)
    return packages


def _lacks_report(event: NemesisEvent) -> bool:
    return event.completed_at is None or not event.state


def _count_effects(fault_events: Sequence[NemesisEvent]) -> dict[str, int]:
    """Return the statistics of one fault, computed from its nemesis events.

    `scheduled` counts the attempts to start the fault, and `installed` counts the attempts that
    succeeded. The other keys are totals of the counters that the driver reported, such as `dropped`
    for the messages that a partition dropped.
    """
    reported = [event for event in fault_events if not _lacks_report(event)]
    counts: Counter[str] = Counter()
    for event in reported:
        counts.update(
            {name: int(n) for name, n in event.evidence.items() if type(n) in (int, float)}
        )
    installed = sum(event.is_start and event.state == INSTALLED for event in reported)
    metrics = {"scheduled": sum(event.is_start for event in fault_events), "installed": installed}
    return metrics | dict(sorted(counts.items()))


def _explain_bypass(kind: str, name: str) -> Finding:
    message = f"{name} missed some connections, because nodes made them directly, past the relays"
    return FindingCode.FAULT_WITHOUT_EFFECT.finding(message, remedy=_BYPASS_REMEDY, fault=kind)


def _not_scheduled_finding(kind: str, name: str) -> Finding:
    remedy = (
        "`weaklink sweep --list` shows the steps, and the errors that each can get. Compare the "
        "fault's `request`, and its `error`, which is 503 by default. Also check that no other "
        "fault stops the request first."
    )
    return FindingCode.FAULT_NOT_SCHEDULED.finding(
        _describe_not_scheduled([name]),
        remedy=remedy if kind == catalog.STEP.kind else "",
        fault=kind,
        name=name,
    )


def _describe_not_scheduled(kinds: Sequence[str]) -> str:
    if list(kinds) == [catalog.STEP.name]:
        return "the step of a `step` fault was not reached"
    names = join_with_conjunction([f"`{kind}`" for kind in kinds], "or")
    return f"the run ended before the first {names} fault"


def _describe_problems(problems: Sequence[Finding]) -> str:
    """Join the findings' messages, with a single clause for all faults whose time never came."""
    late = [
        problem
        for problem in problems
        if problem.code == FindingCode.FAULT_NOT_SCHEDULED and "name" in problem.details
    ]
    kinds = list(dict.fromkeys(str(problem.details["name"]) for problem in late))
    messages = (
        _describe_not_scheduled(kinds) if problem in late else problem.message
        for problem in problems
    )
    return "; ".join(dict.fromkeys(messages))


def _check_package(
    kind: str,
    fault_events: Sequence[NemesisEvent],
    counts: Counter[str],
    others: Sequence[FaultInterval],
) -> Finding | None:
    """Return a finding if a fault was never applied or had no effect, or else None.

    `fault_events` are the nemesis events of one configured fault, of the given `kind`. `counts`
    says how often the fault was applied, and totals its effects, such as dropped messages. `others`
    are the intervals of the other faults.
    """
    starts = [event for event in fault_events if event.is_start]
    if not counts["installed"]:
        reasons = (
            ", ".join(filter(None, dict.fromkeys(map(_failure_reason, starts))))
            or "no reason given"
        )
        problem = f"was attempted {_format_times(len(starts))} but never applied ({reasons})"
        obstacles = [
            fault
            for start in starts
            for fault in _find_obstacles(start, others)
            if _may_explain_skip(fault, start)
        ]
        return _not_applied_finding(kind, starts, problem, obstacles)

    if counts["to be wiped"] and not counts["wiped"]:
        message = f"{starts[0].name} was configured to wipe disks, but wiped none"
        heals = [event for event in fault_events if event.state == "healed" and event.reason]
        if not heals:
            return FindingCode.FAULT_WITHOUT_EFFECT.finding(message, fault=kind)
        return FindingCode.FAULT_WITHOUT_EFFECT.finding(
            f"{message} ({heals[0].reason})", remedy=_WIPE_REMEDY, fault=kind
        )

    for start in {start.f: start for start in starts}.values():
        evidence = start.type.evidence
        if evidence is None or any(counts[counter] for counter in evidence.counters):
            continue
        name = start.name
        if all(event.is_start or _lacks_report(event) for event in fault_events):
            message = f"{name} was never healed, so there is no evidence that it had an effect"
            return FindingCode.FAULT_NOT_HEALED.finding(message, fault=start.type.name)
        applied = counts["installed"]
        problem = evidence.if_missing
        remedy = _UNSYNCED_REMEDY if start.type.data_effect is DataEffect.LOSES_UNSYNCED else ""
        if counts["lost"]:
            problem = "tore no record: the unsynced data was lost whole"
        elif counts[WITHOUT_FILES]:
            problem = "found no file: the nodes had stored nothing in their data directories"
            remedy = _NO_FILES_REMEDY
        message = f"{name} was applied {_format_times(applied)} but {problem}"
        return FindingCode.FAULT_WITHOUT_EFFECT.finding(
            message, remedy=remedy, fault=start.type.name, applied=applied
        )
    return None


def _check_targets(
    kind: str,
    fault_events: Sequence[NemesisEvent],
    others: Sequence[FaultInterval],
    nodes: Sequence[str],
) -> Finding | None:
    """Return a finding if a fault's injections together reached only some of its targets."""
    starts = [event for event in fault_events if event.is_start and not _lacks_report(event)]
    reached = {node for start in starts for node in start.nodes}
    faulted = reached.union(*(fault.nodes for fault in others))
    missed_by_target = {
        start.target: _find_missed_nodes(start.target, reached, nodes, faulted)
        for start in starts
        if start.nodes
    }
    if not all(missed_by_target.values()):
        missed_by_target = {}  # One of several alternatives suffices: the others may not be drawn.
    for start in starts:
        if start.target not in missed_by_target:
            continue
        missed = missed_by_target[start.target]
        obstacles = [
            fault for fault in _find_obstacles(start, others) if missed.intersection(fault.nodes)
        ]
        if obstacles:
            problem = f"was never applied to {' '.join(sorted(missed))}"
            return _not_applied_finding(kind, starts, problem, obstacles)
    # `node-crashes` reports a node that ends a rollout by failing to start.
    has_crashed = kind == catalog.RESTART.kind and not fault_events[-1].remaining
    missed = set(starts[-1].remaining) - reached
    if missed and not has_crashed and all(start.remaining for start in starts):
        return FindingCode.FAULT_NOT_APPLIED.finding(
            f"{kind} was never applied to {' '.join(sorted(missed))}: the rollout did not finish",
            remedy="Increase --time-limit, or schedule the fault earlier and apart from others.",
            fault=kind,
        )
    return None


def _find_missed_nodes(
    target: str, reached: set[str], nodes: Sequence[str], faulted: set[str]
) -> set[str]:
    """Return the candidates that were not reached, for each part of `target` that needs more.

    The nodes of a service are taken from `faulted`, the nodes that any fault has hit. If other
    faults left too few of them for `target`, it has them all.

    >>> _find_missed_nodes("db.all", {"db1"}, ["api1"], {"api1", "db1", "db2"})
    {'db2'}
    >>> reached = {"n1", "n2"}
    >>> targets = ("all", "majority", "n1 n3")
    >>> [_find_missed_nodes(target, reached, ["n1", "n2", "n3"], reached) for target in targets]
    [{'n3'}, set(), {'n3'}]
    """
    missed = set()
    names = list(map(parse_name, target.split()))
    for name in names:
        if name.kind is NameKind.COUNT:
            pattern = re.compile(rf"{re.escape(name.service)}-?\d+")
            candidates = set(filter(pattern.fullmatch, faulted) if name.service else nodes)
            if len(candidates & reached) < resolve_count(name.word, len(candidates)):
                missed |= candidates
        elif name.kind is NameKind.NODE and len(names) > 1:
            missed.add(name.word)
    return missed - reached


def _find_obstacles(start: NemesisEvent, others: Sequence[FaultInterval]) -> list[FaultInterval]:
    """Return the faults that could keep the operation `start` from hitting their nodes."""
    return [
        fault
        for fault in others
        if fault.type.node_effect in _STOPPING_EFFECTS
        or fault.f == start.f
        or (fault.type.moves_clocks and start.type.moves_clocks)
        if fault.start <= (start.completed_at or start.invoked_at) and start.invoked_at <= fault.end
    ]


def _may_explain_skip(fault: FaultInterval, start: NemesisEvent) -> bool:
    """Return whether to mention `fault` in the advice on a skipped operation."""
    named = set(re.findall(r"[\w-]+\d\b", start.reason))
    return not named.isdisjoint(fault.nodes) if named else start.type.scope.is_per_node


def _not_applied_finding(
    kind: str, starts: Sequence[NemesisEvent], problem: str, obstacles: Sequence[FaultInterval]
) -> Finding:
    message = f"{starts[0].name} {problem}"
    remedy = ""
    if kind == catalog.MAINTENANCE.kind and any(start.is_unconfirmed for start in starts):
        remedy = _REQUEST_REMEDY
    if obstacles:
        remedy = _OVERLAP_REMEDY
        message += f": it overlapped with `{obstacles[0].name}` on {' '.join(obstacles[0].nodes)}"
    return FindingCode.FAULT_NOT_APPLIED.finding(
        message, remedy=remedy, fault=kind, requested=len(starts)
    )


def _failure_reason(start: NemesisEvent) -> str:
    """Return why an attempt to start a fault did not succeed, as a phrase for a message."""
    if start.completed_at is None:
        return "it never completed"
    return start.reason if start.state else "it reported no result"


def _format_times(count: int) -> str:
    """Format a number of repetitions.

    >>> _format_times(1), _format_times(3)
    ('once', '3 times')
    """
    return "once" if count == 1 else f"{count} times"
