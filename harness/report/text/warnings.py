"""Notes that accompany the verdicts: seeded bugs, suspicious runs and rendering failures."""

from __future__ import annotations

import shlex
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.durations import MS, SECOND, format_duration
from weaklink.harness.base.errors import WeaklinkError, truncate_middle
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.history.formatting import READ_OPS, format_error_line
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.interfaces.system import SystemCapabilities
from weaklink.harness.interfaces.workload import CORRECT, LIVENESS, SeededVariant, SystemInfo
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.outcomes import INVARIANTS_CHECK, CheckOutcome, primary_failures
from weaklink.nemesis.actions import KILL_POINT
from weaklink.nemesis.recorded.intervals import (
    find_fault_intervals,
    find_quorum_losses,
    nemesis_events,
)

MIN_QUORUM_LOSS = SECOND // 2  # A shorter loss of quorum is not reported.
MIN_FAULT_DELAY = 10 * MS  # A shorter delay appears only in the history and the table of faults.


def describe_seeded_bugs(
    plan: Plan,
    system: SystemInfo,
    outcomes: Mapping[str, CheckOutcome],
) -> tuple[str, ...]:
    """Return a line for each seeded bug that is enabled in a run.

    If the checkers ran and did not detect a bug, another line gives the command to search for it.
    """
    lines = []
    for name, variant in system.seeded_bugs.items():
        if variant.kind == CORRECT:
            lines.append(f"seeded variant: {name} (harmless, no bug: {variant.description})")
            continue
        lines.append(f"seeded bug: {name} ({variant.description})")
        if outcomes and not _is_detected(variant, outcomes):
            liveness_note = "; the bug affects only liveness" if variant.kind == LIVENESS else ""
            lines.append(
                f"not detected with seed {plan.seed}{liveness_note}; "
                f"search for it with: {_format_search_command(plan, name)}"
            )
    return tuple(lines)


def _format_search_command(plan: Plan, bug: str) -> str:
    """Return a command that searches for a seeded bug. A workload's bug needs its own plan."""
    if plan.workload.options.get("bug") == bug:
        base_plan = shlex.quote(str(plan.path or plan.name))
        return f"weaklink fuzz {base_plan} --set workload.bug={bug}"
    return f"weaklink fuzz {plan.system.name} --set system.bug={bug}"


def _is_detected(variant: SeededVariant, outcomes: Mapping[str, CheckOutcome]) -> bool:
    """Return whether the checks detected `variant`, a deliberately planted bug.

    Any violation that the plan does not expect counts as detection. An expected violation counts
    only if it comes from the check that `variant.detected_by` names. If `detected_by` is empty,
    every violation counts.
    """
    return any(
        outcome.verdict == Verdict.INVALID
        and (outcome.expected != Verdict.INVALID or variant.detected_by in ("", name))
        for name, outcome in outcomes.items()
    )


def has_invariant_violation(outcomes: Mapping[str, CheckOutcome]) -> bool:
    """Return whether an invariant was violated.

    A violation stops a simulated run immediately, so the other verdicts cover only the time before
    it.
    """
    outcome = outcomes.get(INVARIANTS_CHECK)
    return outcome is not None and outcome.verdict == Verdict.INVALID


def order_failures_first(outcomes: Mapping[str, CheckOutcome]) -> dict[str, CheckOutcome]:
    """Return a copy of `outcomes` that starts with the failures, most important first.

    A violated invariant comes first even if the plan expects it, because it ended the run.
    """
    first = [INVARIANTS_CHECK] if has_invariant_violation(outcomes) else []
    first += [
        name
        for name, check in primary_failures(outcomes).items()
        if check.verdict != Verdict.UNKNOWN
    ]
    return {name: outcomes[name] for name in (*first, *outcomes)}


def is_unknown_from_early_stop(outcome: CheckOutcome, outcomes: Mapping[str, CheckOutcome]) -> bool:
    """Return whether a verdict is unknown in a run that an invariant violation stopped early."""
    return outcome.verdict == Verdict.UNKNOWN and has_invariant_violation(outcomes)


def explain_outcome(outcome: CheckOutcome, outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return a check's message, noting if an invariant violation cut the check short."""
    message = outcome.message or ""
    return (
        f"the run was stopped early: {message}"
        if message and is_unknown_from_early_stop(outcome, outcomes)
        else message
    )


def find_unparsed_reads(history: History) -> list[Call]:
    """Return the reads that got a malformed response, which no checker could examine.

    Such a response may hide data loss, such as a file that lost its contents. If no read succeeded,
    the list is empty, because `warn_uniform_failures` and the thresholds report that.
    """
    failed = (call for call in history.calls if call.last_op.type == FAIL)
    malformed = [call for call in failed if call.last_op.code == "malformed-response"]
    succeeded_fs = {op.f for op in history.ops if op.type == OK} if malformed else set()
    return [call for call in malformed if call.invoke.f in succeeded_fs]


def describe_unparsed_reads(reads: Sequence[Call]) -> str:
    """Count the reads that got a malformed response, and quote the first error."""
    subject = "1 read was" if len(reads) == 1 else f"{len(reads)} reads were"
    error = reads[0].last_op.error
    first_error = truncate_middle(
        format_error_line(error[1:] if isinstance(error, (list, tuple)) else error)
    )
    return (
        f"{subject} not checked, because the client could not parse a value from the response: "
        f"{first_error}"
    )


def warn_unchecked_reads(history: History) -> list[RunNote]:
    """Return a note if some reads got a malformed response."""
    reads = find_unparsed_reads(history)
    return [RunNote(NoteCode.READS_NOT_CHECKED, describe_unparsed_reads(reads))] if reads else []


def warn_duplicate_deliveries(results: Mapping[str, CheckResult]) -> list[RunNote]:
    """Return a note if a queue delivered values more than once and its check allows that."""
    queue = results.get("queue")
    if queue is None or queue.verdict == Verdict.INVALID:
        return []
    key_results = queue.data.get("results", {"": queue.data}).values()
    duplicates = sum(data.get("duplicated-count", 0) for data in key_results)
    if not duplicates:
        return []
    subject = "1 value was" if duplicates == 1 else f"{duplicates:,} values were"
    message = (
        f"{subject} dequeued more than once. To treat that as a violation, set "
        "`duplicates: false` in the workload"
    )
    return [RunNote(NoteCode.DUPLICATE_DELIVERIES, message)]


def _find_check_of_stale_reads(
    plan: Plan, results: Mapping[str, CheckResult], capabilities: SystemCapabilities
) -> str:
    """Return the name of the check that stale reads may fail with this `read_mode`, or ""."""
    if not capabilities.linearizable_read_mode:
        return ""
    if "linearizable" in results:
        return "linearizable"
    result = results.get("consistency")
    if result and capabilities.permits_session_anomalies and plan.workload.name == "register":
        # An anomaly without a cycle, such as a value that was never written, is no stale read.
        return "consistency" if all(anomaly.proof.cycle for anomaly in result.anomalies) else ""
    return ""


def warn_weak_reads(
    plan: Plan,
    history: History,
    results: Mapping[str, CheckResult],
    capabilities: SystemCapabilities,
) -> list[RunNote]:
    """Return a note if a run checks a consistency level that its `read_mode` does not guarantee."""
    check = _find_check_of_stale_reads(plan, results, capabilities)
    if not check or check in plan.expect:
        return []
    result = results[check]
    linearizable_read_mode = capabilities.linearizable_read_mode
    component = "workload" if "read_mode" in plan.workload.options else "system"
    cause = f"with its current `read_mode`, {plan.system.name} permits stale reads"
    remedy = (
        f"For linearizable reads, give the {component} `read_mode: {linearizable_read_mode}` "
        f"(--set {component}.read_mode={linearizable_read_mode})"
    )
    if result.verdict == Verdict.INVALID:
        message = (
            f"{cause}. {remedy}. To demonstrate stale reads, add `expect: {{{check}: invalid}}`"
        )
    elif result.verdict == Verdict.VALID and _mixes_reads_and_writes(plan, history):
        message = (
            f"{cause}, although this run had none. Clients that also write leave a node that is "
            "cut off. To provoke a stale read, try more seeds (--test-count 10), or partition "
            "n3 while clients only read from it: "
            f"`workload: {{name: register, readers: {{node: n3, threads: 3}}}}`. {remedy}"
        )
    else:
        return []
    return [RunNote(NoteCode.STALE_READS_PERMITTED, message)]


def _mixes_reads_and_writes(plan: Plan, history: History) -> bool:
    """Return whether clients sent both reads and other operations before the final reads."""
    if plan.has_episodes:
        names = {request.call.invoke.f for request in get_ledger(history).select(RunStage.WORKLOAD)}
    else:
        calls = history.calls[: plan.listed_op_count]
        names = {call.invoke.f for call in calls if call.invoke.time < plan.time_limit}
    return bool(names.intersection(READ_OPS) and names.difference(READ_OPS))


def warn_lost_majority(history: History, nodes: Sequence[NodeId]) -> list[RunNote]:
    """Return a warning if faults took down a majority of nodes and no client was served."""
    ok_times = sorted(op.time for op in history.ops if op.type == OK)
    outages = [
        outage
        for outage in find_quorum_losses(find_fault_intervals(history), nodes)
        if outage.end - outage.start >= MIN_QUORUM_LOSS
        and bisect_left(ok_times, outage.start) == bisect_right(ok_times, outage.end)
    ]
    if not outages:
        return []
    period = f"from {format_duration(outages[0].start)} to {format_duration(outages[0].end)}"
    more = len(outages) - 1
    repeats = f" (and {'once more' if more == 1 else f'{more} more times'})" if more else ""
    message = (
        f"no client was served {period}, while no majority could communicate: "
        f"{outages[0].description}{repeats}"
    )
    return [RunNote(NoteCode.NO_MAJORITY, message)]


def warn_delayed_faults(history: History) -> list[RunNote]:
    """Return a warning if faults started or healed late. It describes the longest delay."""
    events = nemesis_events(history)
    late = [event for event in events if event.delay >= MIN_FAULT_DELAY]
    # Most simulated kills are postponed. That matters only for their order among other faults.
    if len({event.package or event.kind for event in events}) == 1:
        late = [event for event in late if event.delayed_by != KILL_POINT]
    if not late:
        return []
    worst = max(late, key=lambda event: event.delay)
    message = f"`{worst.f}` at {format_duration(worst.invoked_at)} ran {worst.lateness}"
    if len(late) > 1:
        message += f" (the longest of {len(late)} delays)"
    return [RunNote(NoteCode.FAULT_DELAYED, message)]


class RenderErrorLog:
    """Collects a message for each plot or page that could not be rendered."""

    def __init__(self) -> None:
        self.messages: list[str] = []

    @contextmanager
    def rendering(self, name: str) -> Iterator[None]:
        """Record any exception from the block as a message, and continue after the block.

        A rendering failure must not abort a run that already has its verdicts.

        `name` says what is being rendered, and starts that message.
        """
        try:
            yield
        except Exception as error:
            prefix = "" if isinstance(error, WeaklinkError) else f"{type(error).__name__}: "
            self.messages.append(f"{name} could not be rendered: {prefix}{error}")
