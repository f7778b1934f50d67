"""Attribute a failure to the system, the plan, the harness or the machine.

The rules use codes and fields only. The one pattern here applies to other programs' output.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Any

from msgspec import Struct

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import find_crash_time
from weaklink.checker.proof.gaps import GapCode
from weaklink.checker.proof.symptoms import is_missing_failover
from weaklink.harness.analysis.uniform_failures import warn_uniform_failures
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.package_codes import PACKAGE_CODES
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.performance import LIMITS_CHECK
from weaklink.harness.plan.schema import PROGRAM, SERVICES, Plan, find_tasks_by_package
from weaklink.harness.results.outcomes import (
    END_OF_RUN_CHECKS,
    EVIDENCE_CHECK,
    INVARIANTS_CHECK,
    NODE_REPORT_CHECKS,
    CheckOutcome,
)
from weaklink.nemesis.catalog import FILL_DISK, FaultType
from weaklink.nemesis.recorded.intervals import nemesis_events

SYSTEM = "system"
PLAN = "plan"
HARNESS = "harness"
MACHINE = "machine"

_EXHAUSTION_CODES = frozenset(
    {
        ErrorCode.DISK_FULL,
        ErrorCode.NAMESPACES_UNAVAILABLE,
        ErrorCode.NO_FREE_PORTS,
        ErrorCode.OPEN_FILE_LIMIT,
        ErrorCode.PORT_IN_USE,
    }
)
_EXHAUSTION_ERRNOS = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.EADDRINUSE}
)
_EXHAUSTION_IN_OUTPUT = re.compile(
    r"no space left|quota exceeded|out of memory|MemoryError|cannot allocate|too many open files|"
    r"address already in use|port \d+.* is in use",
    re.IGNORECASE,
)
_CONTRADICTION = "The responses that clients received contradict each other."
_STRICT_DIRECTORIES_CAVEAT = (
    " A power failure undid changes in directories that were not synced. POSIX allows that, but "
    "ext4, XFS and Btrfs promise more. To see whether the failure needs it, run the plan with "
    "`--set driver_options.strict_directories=false`, as `weaklink shrink` does."
)

# That these checks passed rules out no cause of a failure, or is stated separately.
_UNINFORMATIVE_CHECKS = ("faults-applied", "coverage", "node-crashes", "stats", EVIDENCE_CHECK)


class FailureAttribution(Struct, frozen=True):
    """The component that probably caused a failure, and the reason.

    The component is the system, the plan, the harness or the machine. This is a heuristic.
    """

    component: str
    reason: str


_CHECK_LIMIT_CAUSE = FailureAttribution(
    MACHINE,
    "The check ran out of time or memory. Give `weaklink check` a longer `--timeout`, or "
    "use fewer clients per key.",
)
# The codes of unknown verdicts that name their cause, in the order of precedence.
_UNKNOWN_CAUSES: Mapping[FindingCode | GapCode, FailureAttribution] = {
    FindingCode.MACHINE_SATURATED: FailureAttribution(
        MACHINE, "Its CPUs were saturated, so the nodes could not run."
    ),
    FindingCode.CLUSTER_OVERLOADED: FailureAttribution(
        PLAN, "Its load may be more than the system can serve."
    ),
    FindingCode.TIME_LIMIT: _CHECK_LIMIT_CAUSE,
    FindingCode.MEMORY_LIMIT: _CHECK_LIMIT_CAUSE,
    GapCode.MEMBER_EXIT_UNEXPLAINED: FailureAttribution(
        SYSTEM, "A node exited, and the run does not show whether it was meant to."
    ),
    FindingCode.BASELINE_FAILED: FailureAttribution(
        PLAN,
        "Simple requests failed before any fault. If the plan's commands, ports and requests are "
        "right, this is a bug in the system.",
    ),
    FindingCode.NOTHING_CHECKED: FailureAttribution(
        PLAN, "The plan does not say which results are correct."
    ),
}


def _is_resource_exhaustion(code: str, fields: Mapping[str, Any]) -> bool:
    """Return whether an error shows that the machine ran out of space, memory, files or ports.

    `code` and `fields` are the error's code and structured details.
    """
    return (
        code in _EXHAUSTION_CODES
        or fields.get("errno") in _EXHAUSTION_ERRNOS
        or fields.get("exception") == MemoryError.__name__
        or any(
            _EXHAUSTION_IN_OUTPUT.search(str(fields.get(name, "")))
            for name in ("log_tail", "output")
        )
    )


def _has_resource_exhaustion(outcome: CheckOutcome) -> bool:
    return any(_is_resource_exhaustion(f.code, f.identity | f.details) for f in outcome.findings)


def _find_plan_mistake(codes: Sequence[str]) -> FailureAttribution | None:
    """Attribute a failure to the plan if an optional package says so for one of its codes."""
    for package in PACKAGE_CODES.values():
        for code in codes:
            if code in package.plan_mistakes:
                return FailureAttribution(PLAN, package.plan_mistakes[code])
    return None


def attribute_error(error: ErrorInfo) -> FailureAttribution:
    """Guess whether the system, plan, harness or machine caused an error that aborted a run."""
    if _is_resource_exhaustion(error.code, error.fields):
        return FailureAttribution(MACHINE, "The machine ran out of a resource that the run needs.")
    if error.code == ErrorCode.DEPENDENCY_MISSING and "library" in error.fields:
        return FailureAttribution(MACHINE, "The machine lacks a library that the run needs.")
    if error.code == ErrorCode.USER_CODE_ERROR:
        return FailureAttribution(
            SYSTEM, "Your code raised an exception. The traceback is in weaklink.log."
        )
    if mistake := _find_plan_mistake([error.code]):
        return mistake
    if error.code == ErrorCode.INVALID_RETURN_VALUE:
        return FailureAttribution(
            SYSTEM, "A method of your adapter returned a value of the wrong type."
        )
    if error.code == ErrorCode.INTERNAL_ERROR:
        return FailureAttribution(
            HARNESS, "Weaklink raised an error. Please report it, with weaklink.log."
        )
    return FailureAttribution(
        PLAN,
        "The nodes did not start, or did not respond as the plan describes. Check the plan's "
        "commands, ports and requests. If they are right, look at the system's logs.",
    )


def attribute_verdict(
    check_name: str,
    outcomes: Mapping[str, CheckOutcome],
    anomaly: Anomaly | None,
    history: History,
    notes: Sequence[RunNote],
    own_statements: str = "",
) -> FailureAttribution:
    """Guess whether the system, plan, harness or machine caused a check's unexpected verdict.

    `outcomes` has all the run's checks, including `check_name`. `anomaly` is that check's first
    anomaly, if any. `own_statements` is the result of `describe_own_statements`.
    """
    outcome = outcomes[check_name]
    if outcome.verdict == Verdict.VALID:
        if (faults := outcomes.get("faults-applied")) and faults.verdict != Verdict.VALID:
            return FailureAttribution(
                PLAN,
                "The plan expects a failure that did not happen, but not all of its faults took "
                f"effect: {faults.message}.",
            )
        return FailureAttribution(
            PLAN,
            "The plan expects a failure that did not happen. Either the bug is fixed, or this "
            "run did not trigger it. Try more seeds, or remove `expect` from the plan.",
        )
    if outcome.verdict == Verdict.UNKNOWN:
        return _attribute_unknown(check_name, outcome)

    note_codes = {note.code for note in notes}
    if NoteCode.UNCONFIRMED_VIOLATION in note_codes or (
        anomaly is not None and anomaly.proof.verified is False
    ):
        return FailureAttribution(
            HARNESS, "Two of Weaklink's own checks disagree. Please report it."
        )

    # Later faults cannot have caused the failure.
    until = (
        anomaly.window[1]
        if anomaly and anomaly.proof.verified
        else find_crash_time(outcome.findings)
    )
    applied_faults = {
        event.type
        for event in nemesis_events(history)
        if event.state == "installed" and (until is None or event.invoked_at <= until)
    }
    if (
        check_name == "node-crashes"
        and _has_resource_exhaustion(outcome)
        and FILL_DISK not in applied_faults
    ):
        return FailureAttribution(
            MACHINE, "A node ran out of a resource, and no injected fault explains that."
        )
    if check_name in END_OF_RUN_CHECKS and NoteCode.CONTROLLER_STALLED in note_codes:
        return FailureAttribution(
            MACHINE, "This check depends on timing, and the machine stalled during the run."
        )
    if check_name == LIMITS_CHECK and NoteCode.CPU_SATURATED in note_codes:
        return FailureAttribution(
            MACHINE, "This check depends on timing, and the run had no CPU time to spare."
        )

    misuse_notes = [
        note for note in warn_uniform_failures(history) if note.code != NoteCode.NODE_ALWAYS_FAILED
    ]
    if misuse_notes and check_name not in (INVARIANTS_CHECK, "node-crashes") and not applied_faults:
        return FailureAttribution(
            PLAN,
            "Requests fail even without faults, so clients may be misconfigured: "
            f"{misuse_notes[0]}",
        )

    reason = _explain_system_failure(check_name, outcome, anomaly)
    caveats = _describe_fault_caveats(applied_faults, note_codes)
    if own_statements:
        reason += f" {own_statements}"
    elif reason == _CONTRADICTION and not caveats:
        reason += " That is a violation regardless of the injected faults."
    return FailureAttribution(SYSTEM, reason + caveats)


def _describe_fault_caveats(applied_faults: Set[FaultType], note_codes: Set[str]) -> str:
    """Return sentences about the faults that a correct system may not tolerate."""
    text = ""
    if severe_faults := sorted({fault.caveat for fault in applied_faults if fault.caveat}):
        actions = join_with_conjunction(severe_faults, "and")
        text += (
            f" The test {actions} on purpose. If the system need not survive that, test it "
            "without such faults, and see whether the failure remains."
        )
    if NoteCode.DIRECTORY_CHANGES_UNDONE in note_codes:
        text += _STRICT_DIRECTORIES_CAVEAT
    return text


def describe_own_statements(plan: Plan, history: History, failure_time: Nanos) -> str:
    """Say which of the plan's own statements for a built-in database may have caused a failure.

    A task counts if it began by `failure_time`, even if it failed, since some of its statements
    may have run. Return "" if no such statements ran.
    """
    options = plan.system.options
    if plan.system.name in (PROGRAM, SERVICES):
        return ""
    tasks = find_tasks_by_package(plan)
    packages = {
        event.package or event.kind
        for event in nemesis_events(history)
        if event.invoked_at <= failure_time
    }
    started = {task for package, task in tasks.items() if package in packages}
    suspects = [f"task `{task}`" for task in sorted(started) if task in options.get("tasks", ())]
    rules = []
    if suspects:
        rules.append("a task must not change what the workload reads")
    if options.get("client"):
        suspects.append("`client` statements")
        rules.append("each statement must do exactly what its operation means")
    if not suspects:
        return ""
    return (
        f"The plan's own {join_with_conjunction(suspects, 'or')} may be the cause instead of the "
        f"database: {', and '.join(rules)}."
    )


def _attribute_unknown(check_name: str, outcome: CheckOutcome) -> FailureAttribution:
    """Guess whether the plan, harness or machine is the reason that a check reached no verdict."""
    if outcome.has_code(FindingCode.CHECKER_CRASHED):
        return FailureAttribution(
            HARNESS, "A checker crashed. Please report it, unless it is a custom checker."
        )
    if mistake := _find_plan_mistake([finding.code for finding in outcome.findings]):
        return mistake
    if outcome.has_code(ErrorCode.GUEST_FAILED):
        return FailureAttribution(
            HARNESS,
            "The guest could not finish the run, which says nothing about the system. If the "
            "message names no remedy, use `--driver live`.",
        )
    peers_down = any(finding.details.get("peers_down") for finding in outcome.findings)
    if _has_resource_exhaustion(outcome) or (check_name == "node-crashes" and not peers_down):
        return FailureAttribution(
            MACHINE, "Something outside the system disturbed the run. Run it again."
        )
    for code, attribution in _UNKNOWN_CAUSES.items():
        if outcome.has_code(code):
            return attribution
    if check_name == "faults-applied":
        return FailureAttribution(
            PLAN, "A fault had no effect, so the run did not test what the plan describes."
        )
    if any(map(is_missing_failover, outcome.findings)):
        return FailureAttribution(
            SYSTEM,
            "A majority of the nodes was running and connected, but accepted no write. That "
            "violates no safety guarantee, so the verdict is unknown.",
        )
    if check_name == "coverage":
        return FailureAttribution(
            PLAN, "The run did not test all that the plan describes. No violation was found."
        )
    if check_name == "convergence":
        return FailureAttribution(
            PLAN, "The nodes may just need more time to converge. Increase `recovery_time`."
        )
    return FailureAttribution(
        PLAN, "The run recorded too little for a verdict. No violation was found."
    )


def _explain_system_failure(check_name: str, outcome: CheckOutcome, anomaly: Anomaly | None) -> str:
    """Return a sentence that says why a failed check points to a bug in the system under test."""
    if check_name == INVARIANTS_CHECK:
        return (
            "The violation is in the nodes' internal state, so it does not depend on what "
            "clients saw."
        )
    if check_name == "node-crashes":
        return "A node exited by itself; Weaklink did not kill it."
    if check_name == "liveness":
        return "The system made no progress, although enough of its nodes were healthy."
    if check_name == "availability":
        return "Requests failed at a time when the system had to be available."
    if check_name == LIMITS_CHECK:
        return "The system was slower or less available than the plan's `limits` allow."
    if check_name == "convergence":
        return "The nodes still held different data after all faults were healed."
    if check_name == "operation-assertions":
        return "The system's responses violate the assertion, unless the assertion is too strict."
    if outcome.is_property:
        return "The system's responses violate the property, unless the plan's query is wrong."
    if anomaly is not None:
        return _CONTRADICTION
    if check_name in NODE_REPORT_CHECKS:
        return "The nodes themselves reported the failure."
    return f'The check "{check_name}" examines the behavior of the system itself.'


def find_ruled_out_causes(
    outcomes: Mapping[str, CheckOutcome],
    anomaly: Anomaly | None,
    history: History,
    notes: Sequence[RunNote],
    *,
    has_virtual_time: bool,
    is_reproduced: bool,
) -> Iterator[str]:
    """Yield a sentence for each cause of a failure that the run's evidence rules out.

    Examples of such causes are clock skew, a crashed node and a bug in a checker.
    """
    verdicts = {
        name: outcome.verdict for name, outcome in outcomes.items() if not outcome.is_disabled
    }
    fault_starts = [event for event in nemesis_events(history) if event.is_start]
    if not fault_starts:
        if outcomes:
            yield "The nemesis injected no fault."
    elif (
        anomaly is not None
        and anomaly.proof.verified
        and anomaly.window[1] < fault_starts[0].invoked_at
    ):
        yield "The anomaly occurred before the nemesis injected its first fault."
    elif verdicts.get("faults-applied") == Verdict.VALID and all(
        event.state == "installed" for event in fault_starts
    ):
        count = pluralize(len(fault_starts), "fault")
        yield f"Every injected fault was confirmed to have taken effect ({count})."

    if anomaly is not None and history.is_timed and history.is_time_ordered:
        yield "Clock skew did not distort the history: Weaklink timed all operations itself."
    if anomaly is not None and anomaly.proof.verified:
        yield "The checker's result was confirmed by a second check of only the operations above."
    has_unexplained_exit = any(
        outcome.has_code(GapCode.MEMBER_EXIT_UNEXPLAINED) for outcome in outcomes.values()
    )
    if verdicts.get("node-crashes") == Verdict.VALID and not has_unexplained_exit:
        yield "No node exited unexpectedly."

    has_checker_crashed = any(
        outcome.has_code(FindingCode.CHECKER_CRASHED) for outcome in outcomes.values()
    )
    is_harness_healthy = (
        not has_checker_crashed
        and verdicts.get("node-crashes") != Verdict.UNKNOWN
        and Verdict.INVALID in verdicts.values()
    )
    suspicious_codes = (NoteCode.CONTROLLER_STALLED, NoteCode.UNCONFIRMED_VIOLATION)
    if is_harness_healthy and not any(note.code in suspicious_codes for note in notes):
        stall = "time was simulated" if has_virtual_time else "the machine never stalled"
        yield f"Weaklink shows no sign of a problem: no checker crashed, and {stall}."
    if is_reproduced:
        yield "The run is deterministic: a rerun with the same seed matched up to the failure."

    passed_checks = [
        check_name
        for check_name, verdict in verdicts.items()
        if verdict == outcomes[check_name].expected == Verdict.VALID
        and check_name not in _UNINFORMATIVE_CHECKS
    ]
    if passed_checks:
        was_stopped = verdicts.get(INVARIANTS_CHECK) == Verdict.INVALID
        until = " until the run was stopped" if was_stopped else ""
        yield f"These other checks passed{until}: {', '.join(passed_checks)}."
