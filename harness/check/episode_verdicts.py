"""Give each visit of a run its verdicts, from the history and the results of the run's checks.

docs/standard-test.md says what the table's columns mean.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict, format_log_excerpts
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.symptoms import (
    FAILED_WRITE_APPLIED,
    NODE_CRASHED,
    Promise,
    Symptom,
    classify_finding,
    is_missing_failover,
)
from weaklink.checker.run.coverage import FAILOVER_REMEDY
from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.base.text import join_with_conjunction, strip_control_chars
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import NO_FAULT, ComponentSpec, Plan, list_package_names
from weaklink.harness.results.campaign_stats import FUZZ_PLAN_PREFIX
from weaklink.harness.results.episode_table import (
    Disturbance,
    EpisodeCell,
    EpisodeFinding,
    EpisodeRow,
    EpisodeTable,
    merge_findings,
    merge_rows,
)
from weaklink.harness.results.headlines import describe_outcome, first_clause
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.harness.results.outcomes import (
    COMPLETENESS_CHECK,
    END_OF_RUN_CHECKS,
    FAULTS_CHECK,
    CheckOutcome,
    primary_failures,
)
from weaklink.harness.results.signature import FailureSignature
from weaklink.nemesis.catalog import NodeEffect, get_fault_type
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.recorded.episodes import (
    EpisodeEnd,
    FailoverOutcome,
    RecordedEpisode,
    ReplicaOutcome,
    find_episodes,
)
from weaklink.nemesis.recorded.intervals import find_fault_intervals

NO_FAILOVER = Symptom(Promise.FAILOVER, "no failover")
MIN_SHOWN_RECOVERY = SECOND  # The service check cannot time a quicker recovery well.
MAX_DETAIL_LINES = 12  # Enough for the end of a stack trace.
LOG_DELAY = 250 * MS  # A line gets the time at which Weaklink noticed it, which is later.
_WRONG_DECLARATION_REMEDY = (
    "If your server may give that response to a write that takes effect, narrow or remove the "
    "`fail_if` or `fail_on` that matches it."
)
_OK = EpisodeCell(Verdict.VALID)
_UNKNOWN = EpisodeCell(Verdict.UNKNOWN)
_NONE_SEEN = EpisodeCell(Verdict.UNKNOWN, ("none",))
# An unknown verdict of these checks says nothing about the clients' answers.
_RUN_CHECKS = END_OF_RUN_CHECKS | {COMPLETENESS_CHECK, FAULTS_CHECK, "stats"}
# These checks also fail because a node has crashed.
_CHECKS_OF_LIVE_NODES = ("availability", "convergence")
_REPLICA_CELLS = {
    ReplicaOutcome.EQUAL: _OK,
    ReplicaOutcome.BEHIND: EpisodeCell(Verdict.UNKNOWN, ("behind",)),
    ReplicaOutcome.DIFFERENT: _UNKNOWN,  # Until the check `convergence` has given its verdict.
}


class _Violation(NamedTuple):
    """A finding of an invalid check, with its anomaly if it has one."""

    check: str
    finding: Finding
    anomaly: Anomaly | None
    symptom: Symptom


def tabulate_run(
    plan: Plan,
    history: History,
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
    logged_errors: Sequence[LoggedError] = (),
) -> EpisodeTable:
    """Return the table of a run's own visits. Its findings do not say where they are saved."""
    if not plan.has_episodes:
        return EpisodeTable()
    visits = find_episodes(history)
    violations = _list_violations(results, outcomes)
    checked_count = _count_checked_visits(visits, violations, outcomes)
    crashes = [each for each in violations if each.symptom == NODE_CRASHED]
    crashed = {blame_visit(visits, crash.finding, crash.anomaly) for crash in crashes}
    rows = [
        make_visit_row(plan, visit, is_checked=index < checked_count, has_crash=index in crashed)
        for index, visit in enumerate(visits)
    ]
    first_fault = min((fault.onset for fault in find_fault_intervals(history)), default=0)
    timed_findings = []
    for violation in violations:
        outcome = outcomes[violation.check]
        index = blame_visit(visits, violation.finding, violation.anomaly)
        if index is not None:
            rows[index] = _mark_violation(rows[index], violation.symptom, outcome)
        if outcome.exit_code == EXIT_FAILED and not outcome.missing_findings:
            visit = None if index is None else visits[index]
            finding = _describe_violation(plan, violation, outcome, visit)
            time = _find_time(violation, history)
            is_early = finding.disturbance is not Disturbance.NONE and time < first_fault
            timed_findings.append((time, replace(finding, precedes_faults=is_early)))
    if "coverage" in outcomes and any(map(is_missing_failover, outcomes["coverage"].findings)):
        timed_findings += [
            (history.end_time, finding) for finding in list_missing_failovers(plan, visits)
        ]
    loads = [visit.outcome.load for visit in visits if visit.outcome and visit.outcome.load]
    return EpisodeTable(
        merge_rows(rows),
        merge_findings(_attach_errors(timed_findings, logged_errors)),
        _list_unfinished(plan, visits),
        ops=len(history.calls),
        load=loads[-1] if loads else None,
    )


def _find_time(violation: _Violation, history: History) -> Nanos:
    """Return when a wrong answer was given. Any other failure lasts to the end of its run."""
    is_answer = violation.symptom.promise in (Promise.ANSWERS, Promise.WRITES_KEPT)
    return violation.anomaly.window[1] if is_answer and violation.anomaly else history.end_time


def _attach_errors(
    timed_findings: Sequence[tuple[Nanos, EpisodeFinding]], errors: Sequence[LoggedError]
) -> list[EpisodeFinding]:
    """Return the findings, each with the errors of which it is the first to follow."""
    findings = [finding for _, finding in timed_findings]
    times = [(time, index) for index, (time, _) in enumerate(timed_findings)]
    for error in errors:
        if later := [(time, index) for time, index in times if error.time_ns <= time + LOG_DELAY]:
            _, index = min(later)
            earlier_errors = findings[index].logged_errors
            findings[index] = replace(findings[index], logged_errors=(*earlier_errors, error))
    return findings


def _count_checked_visits(
    visits: Sequence[RecordedEpisode],
    violations: Sequence[_Violation],
    outcomes: Mapping[str, CheckOutcome],
) -> int:
    """Return for how many visits the check of the whole history has covered the answers.

    A checker need not report more than its first violation, which may therefore hide later ones.
    """
    verdicts = [outcome.verdict for name, outcome in outcomes.items() if name not in _RUN_CHECKS]
    if Verdict.UNKNOWN in verdicts or not visits:
        return 0
    failed = [
        blame_visit(visits, violation.finding, violation.anomaly) or 0
        for violation in violations
        if violation.symptom.promise in (Promise.ANSWERS, Promise.WRITES_KEPT)
    ]
    return min(failed, default=len(visits)) + 1


def make_visit_row(
    plan: Plan, visit: RecordedEpisode, *, is_checked: bool = False, has_crash: bool = False
) -> EpisodeRow:
    """Return the row of a visit, as far as its own record tells, and so without any violation.

    `is_checked` says that the workload's checks have covered it at the end of the run. With
    `has_crash`, a node crashed in it, which explains any fault that could not be injected.
    """
    outcome = visit.outcome
    name = _name_row(plan, visit)
    answers = _OK if is_checked or (outcome and outcome.is_checked) else _UNKNOWN
    cells = {Promise.ANSWERS: answers, Promise.WRITES_KEPT: _UNKNOWN}
    if outcome is None:
        return EpisodeRow(name, cells, (visit.place,), visit.end - visit.start)

    if outcome.recovery_time is None:
        cells[Promise.RECOVERY] = _NONE_SEEN
    else:
        cells[Promise.WRITES_KEPT] = answers
        if _find_disturbance(plan, visit.header.name) is not Disturbance.NONE:
            is_slow = outcome.recovery_time >= MIN_SHOWN_RECOVERY
            time_ns = outcome.recovery_time if is_slow else None
            cells[Promise.RECOVERY] = EpisodeCell(Verdict.VALID, time_ns=time_ns)
    if replicas := _REPLICA_CELLS.get(outcome.replicas):
        cells[Promise.REPLICAS] = replicas
    if outcome.failover is FailoverOutcome.UNSERVED and plan.short_waits.failover:
        cells[Promise.FAILOVER] = _UNKNOWN
    elif failover := _make_failover_cell(outcome):
        cells[Promise.FAILOVER] = failover

    is_applied = not (outcome.skipped_faults and plan.thresholds.all_faults_applied)
    has_new_load = outcome.load and outcome.load.timeout != plan.calibration.timeout
    remarks = (
        f"load that Weaklink chose: {outcome.load}" if has_new_load else "",
        "" if is_applied or has_crash else _describe_skipped_faults(plan, outcome),
        _describe_short_wait(plan, outcome),
    )
    return EpisodeRow(
        name,
        cells,
        (visit.place,) if visit.place else (),
        visit.end - visit.start,
        tuple(filter(None, remarks)),
        is_applied,
        dict.fromkeys(outcome.missed_effects, True),
    )


def _describe_skipped_faults(plan: Plan, outcome: EpisodeEnd) -> str:
    """Return the remark for a visit that lacks a fault which the plan demands."""
    kinds = dict(zip(list_package_names(plan), (fault.name for fault in plan.nemesis), strict=True))
    names = dict.fromkeys(f"`{kinds.get(package, package)}`" for package in outcome.skipped_faults)
    return f"incomplete, because {join_with_conjunction(list(names), 'and')} could not be injected"


def _describe_short_wait(plan: Plan, outcome: EpisodeEnd) -> str:
    """Return the remark for a visit that got less time to serve than the first, or ""."""
    failure = outcome.expired_failure
    wait = failure and plan.short_waits.find_wait(failure)
    awaited = "recovery"
    if not wait and outcome.failover is FailoverOutcome.UNSERVED:
        wait = plan.short_waits.failover
        awaited = "failover"
    if not wait:
        return ""
    return f"waited only {format_duration(wait)} for a {awaited}, because an earlier visit had none"


def _make_failover_cell(outcome: EpisodeEnd) -> EpisodeCell | None:
    if outcome.failover is FailoverOutcome.SERVED and outcome.failover_time is None:
        return EpisodeCell(Verdict.VALID, ("served",))  # Nothing shows that a node took over.
    if outcome.failover is FailoverOutcome.SERVED:
        return EpisodeCell(Verdict.VALID, time_ns=outcome.failover_time)
    if outcome.failover is FailoverOutcome.UNSERVED:
        return _NONE_SEEN
    if outcome.failover is FailoverOutcome.ABSENT:
        return EpisodeCell(Verdict.VALID, ("none (ok)",))
    return None


def list_missing_failovers(plan: Plan, visits: Sequence[RecordedEpisode]) -> list[EpisodeFinding]:
    """Return a finding for each visit in which the other nodes should have served, but did not.

    After an earlier cluster has missed one, the wait is too short to show another.
    """
    if plan.short_waits.failover:
        return []
    return [
        EpisodeFinding(
            NO_FAILOVER,
            Verdict.UNKNOWN,
            (_name_row(plan, visit),),
            _find_disturbance(plan, visit.header.name),
            "the other nodes accepted no write",
            visit.label,
            check="coverage",
            remedy=FAILOVER_REMEDY,
            visit_number=visit.header.number,
        )
        for visit in visits
        if visit.outcome and visit.outcome.failover is FailoverOutcome.UNSERVED
    ]


def _list_violations(
    results: Mapping[str, CheckResult], outcomes: Mapping[str, CheckOutcome]
) -> list[_Violation]:
    """Return the findings of all invalid checks, without the consequences of a crash."""
    violations: list[_Violation] = []
    for check in dict.fromkeys((*primary_failures(outcomes), *outcomes)):
        if outcomes[check].verdict is Verdict.INVALID:
            violations += _pair_with_anomalies(check, outcomes[check], results[check].anomalies)
    if any(violation.symptom == NODE_CRASHED for violation in violations):
        return [each for each in violations if each.check not in _CHECKS_OF_LIVE_NODES]
    return violations


def _pair_with_anomalies(
    check: str, outcome: CheckOutcome, anomalies: Sequence[Anomaly]
) -> Iterator[_Violation]:
    """Yield each anomaly of a check, and then each finding of a kind that has none."""
    explained = set()
    for anomaly in anomalies:
        finding = anomaly.finding or outcome.findings[0]
        symptom = classify_finding(check, finding)
        explained.add(symptom)
        yield _Violation(check, finding, anomaly, symptom)
    for finding in outcome.findings:
        if (symptom := classify_finding(check, finding)) not in explained:
            yield _Violation(check, finding, None, symptom)


def blame_visit(
    visits: Sequence[RecordedEpisode], finding: Finding, anomaly: Anomaly | None
) -> int | None:
    """Return the index of the visit in which a violation appeared, or None if there is no visit.

    If only the final reads show a loss, the first fault after the write is to blame, unless a
    check has found the history valid since.
    """
    if not visits:
        return None
    time = anomaly.window[1] if anomaly else finding.details.get("time_ns")
    if not isinstance(time, int):
        return len(visits) - 1
    last = visits[-1]
    if anomaly and anomaly.next_fault_time is not None and last.outcome and time > last.end:
        time = min(time, anomaly.next_fault_time)
        unchecked = [
            index
            for index, visit in enumerate(visits)
            if visit.end >= time and not (visit.outcome and visit.outcome.is_checked)
        ]
        if unchecked:
            return unchecked[0]
    begun = [index for index, visit in enumerate(visits) if visit.start <= time]
    return max(begun, default=0)


def _mark_violation(row: EpisodeRow, symptom: Symptom, outcome: CheckOutcome) -> EpisodeRow:
    verdict = Verdict.INVALID if outcome.exit_code == EXIT_FAILED else Verdict.VALID
    cell = EpisodeCell(verdict, (symptom.name,))
    earlier = row.cells.get(symptom.promise)
    if earlier and earlier.symptoms and earlier.verdict is not Verdict.UNKNOWN:
        cell = earlier.merge(cell)
    return replace(row, cells={**row.cells, symptom.promise: cell})


def _describe_violation(
    plan: Plan, violation: _Violation, outcome: CheckOutcome, visit: RecordedEpisode | None
) -> EpisodeFinding:
    check, finding, anomaly, symptom = violation
    episode = visit.header.name if visit else group_episodes(plan.nemesis)[0][0]
    if anomaly and anomaly.headline:
        summary = anomaly.headline
    elif finding == outcome.findings[0]:
        summary = describe_outcome(check, outcome)
    else:
        summary = first_clause(finding.message)
    details = []
    if anomaly is None:
        details = finding.message.strip().splitlines()[1:]
        details += format_log_excerpts(outcome.log_excerpts, outcome.message)
    return EpisodeFinding(
        symptom,
        Verdict.INVALID,
        (_name_row(plan, visit) if visit else episode,),
        _find_disturbance(plan, episode),
        summary,
        visit.label if visit else "",
        check,
        str(FailureSignature.from_finding(check, Verdict.INVALID, finding)),
        tuple(map(strip_control_chars, details[-MAX_DETAIL_LINES:])),
        finding.remedy or _question_declarations(plan, symptom),
        visit_number=visit.header.number if visit else 0,
    )


def _question_declarations(plan: Plan, symptom: Symptom) -> str:
    """Return the remedy for a write that only the plan may have called failed, or ""."""
    client = str(plan.system.options.get("client", ""))
    has_declaration = "fail_if" in client or "fail_on" in client
    return _WRONG_DECLARATION_REMEDY if symptom == FAILED_WRITE_APPLIED and has_declaration else ""


def has_drawn_episodes(plan: Plan) -> bool:
    """Return whether `fuzz` drew the episodes. Those of one scenario then share a row.

    They are numbered, unlike those of the standard test with which it begins.
    """
    if not plan.name.startswith(FUZZ_PLAN_PREFIX) or plan.thresholds.all_faults_applied:
        return False
    return any(name.rpartition("-")[2].isdigit() for name, _ in group_episodes(plan.nemesis))


def _name_row(plan: Plan, visit: RecordedEpisode) -> str:
    return visit.header.scenario if has_drawn_episodes(plan) else visit.header.name


def _list_faults(plan: Plan, episode: str) -> list[ComponentSpec]:
    faults = [fault for fault in plan.nemesis if fault.options.get("episode") == episode]
    return [fault for fault in faults if fault.name != NO_FAULT]


def _find_disturbance(plan: Plan, episode: str) -> Disturbance:
    faults = _list_faults(plan, episode)
    effects = {get_fault_type(fault.name, fault.options).node_effect for fault in faults}
    if not effects:
        return Disturbance.NONE
    if effects.isdisjoint({NodeEffect.DOWN, NodeEffect.RESTARTED}):
        return Disturbance.WITHOUT_CRASH
    return Disturbance.CRASH


def _list_unfinished(plan: Plan, visits: Sequence[RecordedEpisode]) -> tuple[str, ...]:
    """Return the episodes that have a visit which did not begin. A search has spare ones."""
    names = [name for name, _ in group_episodes(plan.nemesis)]
    if has_drawn_episodes(plan):
        return ()
    if not visits:
        return tuple(names)
    last = visits[-1].header
    if last.number >= last.total or last.name not in names:
        return ()
    position = names.index(last.name)
    return tuple(names[position if last.visits_left else position + 1 :])
