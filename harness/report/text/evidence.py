"""Collect the evidence of what a run tested, and describe it for the terminal and the reports.

The evidence consists of the run's operations, faults, warnings and disabled checks. It shows how
much a passing verdict is worth.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from string import digits
from textwrap import shorten
from typing import Any

from msgspec.structs import astuple

from weaklink.checker.interface import Verdict
from weaklink.harness.analysis.frequent_errors import FrequentError, find_frequent_errors
from weaklink.harness.analysis.operation_counts import OperationCounts, count_operations
from weaklink.harness.analysis.role_changes import RoleChange, find_role_changes
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.text import join_with_conjunction, pluralize, sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.plan.disabled_checks import find_disabled_checks
from weaklink.harness.plan.schema import SERVICES, Plan, find_tasks_by_package, list_package_names
from weaklink.harness.report.text.coverage_table import (
    describe_exclusions,
    tabulate_episodes,
    tabulate_faults,
)
from weaklink.harness.results.outcomes import CheckOutcome
from weaklink.harness.results.run_evidence import Coverage, FaultCount, RunEvidence
from weaklink.harness.results.signature import normalize_message
from weaklink.nemesis.catalog import (
    MAINTENANCE,
    PACKET,
    PARTITION,
    AdminRequest,
    FaultScope,
    get_fault_type,
)
from weaklink.nemesis.recorded.episodes import find_episode_at, find_episodes
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    NemesisEvent,
    find_fault_intervals,
    nemesis_events,
)

# A brief description adds up the operations, or omits the faults' targets, if there are more.
MAX_BRIEF_OPERATIONS = 5
MAX_BRIEF_FAULTS = 10
MAX_BRIEF_WIDTH = 100
MAX_BRIEF_ROLE_LINES = 4


def collect_evidence(
    plan: Plan,
    history: History,
    outcomes: Mapping[str, CheckOutcome],
    node_kinds: Mapping[str, str] = {},
) -> RunEvidence:
    """Summarize what a run tested: its operations, faults, warnings and disabled checks.

    The facts come from the plan, the history and the `data` of each check's outcome.
    `node_kinds` says what the nodes other than replicas are, by the prefix of their names.
    """
    faults = find_fault_intervals(history)
    valid = {
        name: outcome
        for name, outcome in outcomes.items()
        if outcome.verdict == Verdict.VALID and not outcome.is_disabled
    }
    availability = valid.pop("availability").data if "availability" in valid else {}
    measured = outcomes["availability"].data if "availability" in outcomes else {}
    fault_groups = _group_faults(plan, faults, node_kinds)
    coverage = Coverage()
    if plan.has_episodes:
        coverage = tabulate_episodes(plan, history, faults)
    elif "coverage" in outcomes:
        coverage = tabulate_faults(history, fault_groups)
    return RunEvidence(
        operations=count_operations(history, faults),
        frequent_errors=find_frequent_errors(history),
        faults=tuple(fault for fault, _ in fault_groups),
        coverage=coverage,
        role_changes=find_role_changes(history, node_kinds),
        properties={
            name: str(outcome.data.get("evidence") or "holds")
            for name, outcome in valid.items()
            if outcome.is_property
        },
        checks={
            name: str(outcome.data["evidence"])
            for name, outcome in valid.items()
            if outcome.data.get("evidence") and not outcome.is_property
        },
        recovery=str(availability.get("evidence") or ""),
        recovery_ns=availability.get("recovery_ns"),
        longest_outage=_describe_longest_outage(history, measured),
        longest_outage_ns=measured.get("longest_ns"),
        unserved=availability.get("unserved", {}),
        warnings={
            name: str(outcome.data["warning"])
            for name, outcome in outcomes.items()
            if outcome.data.get("warning")
        }
        | _describe_failed_attempts(plan, history),
        disabled=find_disabled_checks(plan, {name: check.data for name, check in outcomes.items()}),
        gaps=tuple(gap for outcome in outcomes.values() for gap in outcome.gaps),
    )


def _describe_longest_outage(history: History, availability: Mapping[str, Any]) -> str:
    text = str(availability.get("longest_outage") or "")
    if not (text and availability.get("longest_ns")):
        return text
    middle = availability.get("longest_from_ns", 0) + availability["longest_ns"] // 2
    episode = find_episode_at(find_episodes(history), middle)
    return f"{text}. The outage was in {episode.title}" if episode else text


def _describe_failed_attempts(plan: Plan, history: History) -> dict[str, str]:
    """Count the attempts of each fault that the system did not execute, by the fault's name.

    All maintenance tasks share one warning, because a generated plan has dozens of them.
    """
    tasks = find_tasks_by_package(plan)

    def get_task(event: NemesisEvent) -> str:
        return tasks.get(event.package or event.kind, "")

    attempts: dict[str, list[NemesisEvent]] = {}
    for event in nemesis_events(history):
        if event.is_start and event.type.request is not AdminRequest.NONE:
            name = MAINTENANCE.name if get_task(event) else event.package or event.name
            attempts.setdefault(name, []).append(event)
    warnings = {}
    for name, events in attempts.items():
        failed = [
            event
            for event in events
            if event.is_unconfirmed or (event.reason and event.type.request is AdminRequest.TASK)
        ]
        if not failed:
            continue
        if get_task(failed[0]):
            totals = Counter(map(get_task, events))
            failures = Counter(map(get_task, failed))
            counts = [f"`{task}` ({n:,} of {totals[task]:,})" for task, n in failures.items()]
            summary = f"attempts of {join_with_conjunction(counts, 'and')} failed"
        else:
            summary = f"{len(failed):,} of {pluralize(len(events), 'attempt')} failed"
        warnings[name] = f"{summary}; {_describe_most_frequent_error(failed)}"
    return warnings


def _describe_most_frequent_error(failed: Sequence[NemesisEvent]) -> str:
    errors = [normalize_message(event.reason) for event in failed]
    [(error, count)] = Counter(errors).most_common(1)
    first = failed[errors.index(error)]
    reason = truncate_middle(first.reason, 200)
    if count == 1:
        return f"the first: {reason}"
    return f"{count:,} times, first at {format_duration(first.invoked_at)}: {reason}"


def _group_faults(
    plan: Plan, faults: Sequence[FaultInterval], node_kinds: Mapping[str, str]
) -> list[tuple[FaultCount, list[FaultInterval]]]:
    """Group the injections by name and target, in the order of their first occurrence."""
    links = {
        package: _describe_links(spec.options)
        for package, spec in zip(list_package_names(plan), plan.nemesis, strict=True)
        if get_fault_type(spec.name).scope is FaultScope.LINKS and spec.options.get("links")
    }
    services = plan.system.options.get("services", ()) if plan.system.name == SERVICES else ()

    def describe_target(fault: FaultInterval) -> str:
        if link := links.get(fault.package or fault.kind):
            return link
        if services and fault.nodes and not fault.groups:
            return "+".join(sorted({_find_service(node, services) for node in fault.nodes}))
        if fault.nodes and set(fault.nodes) < set(fault.target.split()):  # Some were skipped.
            return "+".join(fault.nodes)
        return "+".join(fault.target.split())

    tasks = find_tasks_by_package(plan)
    has_several_tasks = len(set(tasks.values())) > 1
    injections: dict[tuple[str, str], list[FaultInterval]] = {}
    texts: dict[tuple[str, str], list[str]] = {}
    for fault in faults:
        target = describe_target(fault)
        affected = _describe_affected(fault, node_kinds)
        if task := tasks.get(fault.package or fault.kind):
            affected = task if has_several_tasks else f"{task} on {affected}"
        if fault.trigger:
            subject = "" if affected == target else affected
            affected = f"{subject} when {fault.trigger}".lstrip()
        injections.setdefault((fault.name, target), []).append(fault)
        texts.setdefault((fault.name, target), []).append(affected)
    return [
        (FaultCount(*key, len(group), tuple(dict.fromkeys(filter(None, texts[key])))), group)
        for key, group in injections.items()
    ]


def _describe_links(options: Mapping[str, Any]) -> str:
    arrow = {"both": "<->", "outbound": "->", "inbound": "<-"}[options.get("direction", "both")]
    return " ".join(f"{left}{arrow}{right}" for left, right in options["links"])


def _describe_affected(fault: FaultInterval, node_kinds: Mapping[str, str]) -> str:
    kinds = {node: node_kinds.get(node.rstrip(digits)) for node in fault.nodes}
    has_detail = fault.type in (PARTITION, PACKET) or fault.type.moves_clocks
    if not (has_detail or fault.groups):
        return "+".join(f"{node} ({kind})" if kind else node for node, kind in kinds.items())
    detail = fault.detail.replace(": ", " with ")  # As in "n1 with loss 10%".
    remarks = ", ".join(f"{node} is a {kind}" for node, kind in kinds.items() if kind)
    return f"{detail} ({remarks})" if remarks else detail


def describe_faults(faults: Sequence[FaultCount], *, brief: bool = False) -> list[str]:
    """Return a line for each fault and target, with the nodes that it affected.

    A `brief` description shortens the long lines of repeated faults, and adds up the faults by
    name if there are many.

    >>> describe_faults([FaultCount("crash", "tail", 3, ("n3", "n2"))])
    ['crash tail x3: n3; n2']
    """
    if brief and len(faults) > MAX_BRIEF_FAULTS:
        faults = _merge_by_name(faults)
    lines = []
    for fault in faults:
        line = f"{fault.fault} {fault.target} x{fault.count:,}"
        affected = "; ".join(fault.affected)
        if affected and affected != fault.target:
            line += f": {affected}"
        if brief and fault.count > 1:
            line = shorten(line, MAX_BRIEF_WIDTH, placeholder=" ...", break_on_hyphens=False)
        lines.append(line)
    return [sanitize_line(line) for line in lines]


def describe_role_changes(changes: Sequence[RoleChange], *, brief: bool = False) -> list[str]:
    """Return a line for each change. A `brief` description has the first few, and then a count."""
    if not brief or len(changes) <= MAX_BRIEF_ROLE_LINES:
        return [sanitize_line(str(change)) for change in changes]
    lines = describe_role_changes(changes[: MAX_BRIEF_ROLE_LINES - 1])
    return [*lines, f"and {len(changes) - len(lines):,} more changes"]


def _merge_by_name(faults: Sequence[FaultCount]) -> list[FaultCount]:
    merged = []
    for name in dict.fromkeys(fault.fault for fault in faults):
        same = [fault for fault in faults if fault.fault == name]
        affected = dict.fromkeys(text for fault in same for text in fault.affected)
        merged.append(FaultCount(name, "", sum(fault.count for fault in same), tuple(affected)))
    return merged


def _find_service(node: str, services: Sequence[str]) -> str:
    """Return the service that a node is named after, or the node if there is none.

    >>> _find_service("api-v2-1", ["api", "api-v2"]), _find_service("db1", ["api", "db"])
    ('api-v2', 'db')
    """
    return max(filter(node.startswith, services), key=len, default=node)


def describe_evidence(evidence: RunEvidence, *, brief: bool = False) -> dict[str, list[str]]:
    """Describe a run's evidence as lines of text by label, omitting labels without lines.

    A `brief` description summarizes long lists of operations and faults.
    """
    operations = evidence.operations
    faults = evidence.faults
    if brief and len(operations) > MAX_BRIEF_OPERATIONS:
        totals = map(sum, zip(*map(astuple, operations.values()), strict=True))
        operations = {f"{len(operations)} types": OperationCounts(*totals)}
    fault_lines = describe_faults(faults, brief=brief) or ["none"]
    rows = {
        "operations": [
            f"{name}: {_describe_counts(counts, has_faults=bool(faults))}"
            for name, counts in operations.items()
        ],
        "errors": [_describe_frequent_error(error) for error in evidence.frequent_errors],
        "faults": fault_lines if faults or operations else [],
        "roles": describe_role_changes(evidence.role_changes, brief=brief),
        "properties": [f"{name}: {text}" for name, text in evidence.properties.items()],
        "checks": [f"{name}: {text}" for name, text in evidence.checks.items()],
        "not served": _describe_unserved(evidence.unserved),
        "recovery": [evidence.recovery] if evidence.recovery else [],
    }
    return _clean_rows(rows) | describe_caveats(evidence)


def _describe_frequent_error(error: FrequentError) -> str:
    return (
        f"{error.operation}: {error.unserved:,} of {error.sent:,} requests got an error or no "
        f"answer, most often `{error.example}` ({pluralize(error.count, 'time')})"
    )


def _describe_unserved(counts: Mapping[str, int]) -> list[str]:
    if not counts:
        return []
    phrases = [f"{pluralize(count, 'request')} {reason}" for reason, count in counts.items()]
    return [", ".join(phrases)]


def describe_caveats(evidence: RunEvidence) -> dict[str, list[str]]:
    """Describe only a run's longest outage, warnings, gaps, exclusions and disabled checks."""
    outage = evidence.longest_outage
    return _clean_rows(
        {
            "outage": [f"the longest lasted {outage}"] if outage else [],
            "warning": [f"{name}: {text}" for name, text in evidence.warnings.items()],
            "not checked": [str(gap) for gap in evidence.gaps],
            "excluded": describe_exclusions(evidence.coverage),
            "disabled": [str(check) for check in evidence.disabled],
        }
    )


def describe_gap_counts(runs_by_code: Mapping[str, int]) -> list[str]:
    """Return a line for each kind of gap in several runs.

    >>> describe_gap_counts({"recovery-not-checked": 2})
    ['Gap in 2 runs: recovery-not-checked']
    """
    return [f"Gap in {pluralize(n, 'run')}: {code}" for code, n in sorted(runs_by_code.items())]


def _clean_rows(rows: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    """Make each line safe to print, and drop the labels that have no lines."""
    return {label: list(map(sanitize_line, lines)) for label, lines in rows.items() if lines}


def _describe_counts(counts: OperationCounts, *, has_faults: bool) -> str:
    """Describe how many operations of one type ended with each outcome.

    `has_faults` is whether the run injected any faults.

    >>> _describe_counts(OperationCounts(96, 3, 0, 31, 34), has_faults=True)
    '96 ok (31 during faults), 3 failed'
    """
    during = f" ({counts.ok_during_faults:,} during faults)" if has_faults else ""
    others = {"failed": counts.failed, "unknown": counts.unknown}
    return ", ".join(
        [f"{counts.ok:,} ok{during}", *(f"{n:,} {label}" for label, n in others.items() if n)]
    )
