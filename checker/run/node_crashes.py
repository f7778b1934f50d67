"""The `node-crashes` check, and the gaps about exits, from what the driver has recorded."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.run.exits import (
    LOOP_RULES,
    MAX_UNEXPLAINED_EXITS,
    ExitRule,
    judge_exit,
    make_exit_gap,
)
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_exits import (
    DriverFailure,
    ExitRecord,
    ExitResult,
    ExitVerdict,
)
from weaklink.harness.results.error_findings import error_to_finding, summarize_errors

NODE_CRASHES_CHECK = "node-crashes"
EXIT_GAP_CODES = frozenset({GapCode.MEMBER_EXIT_UNEXPLAINED, GapCode.EXITS_DURING_STALLS})
# The rules that rely on a membership fault to start the node again.
_ABSENCE_RULES = (ExitRule.ABSENT, ExitRule.ABSENT_UNEXPLAINED, ExitRule.ABSENT_START)


def report_failures(
    node_failures: Sequence[ErrorInfo], infrastructure_errors: Sequence[ErrorInfo]
) -> CheckResult:
    """Return the check's result: invalid if a node is to blame, and unknown for other errors."""
    errors = node_failures or infrastructure_errors
    if not errors:
        return CheckResult(Verdict.VALID)
    verdict = Verdict.INVALID if node_failures else Verdict.UNKNOWN
    first_by_message = {error.message: error for error in reversed(errors)}
    findings = tuple(
        error_to_finding(error) for error in errors if first_by_message[error.message] is error
    )
    return CheckResult(verdict, summarize_errors(errors), findings=findings)


def check_exits(record: ExitRecord) -> CheckResult:
    """Judge a run's exits, and return the result of `report_failures` for all its events."""
    verdicts = iter(judge_exits(record))
    failures = []
    for event in record.events:
        if isinstance(event, DriverFailure):
            failures.append(event)
        elif (verdict := next(verdicts)).error:
            failures.append(DriverFailure(verdict.error, verdict.result is ExitResult.INVALID))
    return report_failures(
        [failure.error for failure in failures if failure.blames_node],
        [failure.error for failure in failures if not failure.blames_node],
    )


def judge_exits(record: ExitRecord) -> list[ExitVerdict]:
    """Return the verdict on each exit of a run."""
    verdicts: list[ExitVerdict] = []
    for exit in record.exits:
        verdicts.append(judge_exit(exit, verdicts))
    return verdicts


def find_exit_gaps(record: ExitRecord) -> list[Gap]:
    """Return the gaps that the exits of a complete run leave."""
    verdicts = judge_exits(record)
    return [*_find_membership_gaps(record, verdicts), *_find_doubtful_loops(verdicts)]


def _find_membership_gaps(record: ExitRecord, verdicts: Sequence[ExitVerdict]) -> list[Gap]:
    """Return a gap for each leaving or joining node whose exit nothing explains.

    If the node never ran again, only a confirmed removal or damaged files explain its exit.
    """
    gaps: dict[NodeId, Gap] = {}
    for verdict in verdicts:
        if verdict.gap:
            gaps.setdefault(verdict.exit.node, verdict.gap)
    for exit in (verdict.exit for verdict in verdicts if verdict.rule in _ABSENCE_RULES):
        is_last = exit.has_exited and exit.start == record.starts.get(exit.node)
        if is_last and exit.node not in (*record.removed, *record.damaged):
            message = f"{exit.node} stayed down after an unfinished membership change"
            gaps.setdefault(exit.node, make_exit_gap(exit, message))
    return list(gaps.values())


def _find_doubtful_loops(verdicts: Sequence[ExitVerdict]) -> Iterator[Gap]:
    """Yield a gap for each node that is in a crash loop unless stalls explain its exits.

    Stalls are meant to expose races, which often end in an exit. But a correct program may also
    exit when a stall makes it miss a deadline, so neither verdict would be certain.
    """
    unexplained = Counter(verdict.exit.node for verdict in verdicts if verdict.rule in LOOP_RULES)
    during_stalls = Counter(
        verdict.exit.node for verdict in verdicts if verdict.rule == ExitRule.AFTER_STALL
    )
    for node, count in during_stalls.items():
        total = unexplained[node] + count
        if unexplained[node] <= MAX_UNEXPLAINED_EXITS < total:
            yield Gap(
                GapCode.EXITS_DURING_STALLS,
                f"{node} crashed {total} times, and no fault but `stall` explains that",
                f"Read {node}/node.log to see whether a race caused the exits, or a timeout.",
            )
