"""Find the gaps of a run that belong to no single checker."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.warnings import describe_unparsed_reads, find_unparsed_reads
from weaklink.harness.results.outcomes import COMPLETENESS_CHECK
from weaklink.nemesis.recorded.absent_nodes import find_unrestored_nodes
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.windows import FaultWindows
from weaklink.systems import get_system_traits


def report_gaps(gaps: Iterable[Gap]) -> dict[str, CheckResult]:
    """Return the result of the completeness check by its name, or {} if there are no `gaps`."""
    found = tuple(gaps)
    return {COMPLETENESS_CHECK: CheckResult(Verdict.VALID, gaps=found)} if found else {}


def make_unfinished_gap(reason: str) -> Gap:
    """Return the gap of a run that ended before the checks that need its end."""
    return Gap(GapCode.RUN_NOT_FINISHED, reason, "Run the plan again, and let it finish.")


def make_abandoned_gap(reason: str) -> Gap:
    """Return the gap of a run that the simulator abandoned at its event limit."""
    remedy = "Look for a message storm, or increase `driver_options.max_recovery_events`."
    return Gap(GapCode.RUN_NOT_FINISHED, reason, remedy)


def find_skipped_checks(plan: Plan, performed: Collection[str]) -> Iterator[Gap]:
    """Yield a gap for each check that the plan names, but that had nothing to examine."""
    from weaklink.checker.run.node_reports import NO_DATA_REASONS

    reasons = NO_DATA_REASONS | {
        "convergence": "no node reported its state",
        "liveness": "it needs a simulated system with a liveness rule, within that rule's limits",
    }
    for name, reason in reasons.items():
        if name not in performed and (name in plan.expect or name in plan.checkers):
            key = "expect" if name in plan.expect else "checkers"
            yield Gap(
                GapCode.CHECK_SKIPPED,
                f"`{name}` did not run, because {reason}",
                f"Supply what the check needs, or remove `{name}` from the plan's `{key}`.",
            )


def find_unchecked_replicas(history: History) -> Iterator[Gap]:
    """Yield a gap for each node whose data the checkers ignore, because it has not rejoined."""
    for node in find_unrestored_nodes(history):
        yield Gap(
            GapCode.MEMBERSHIP_NOT_RESTORED,
            f"the data of {node} was not checked, because its membership change did not finish",
            f"Read {node}/node.log, and check how the system's nodes leave and join.",
        )


def find_unchecked_reads(plan: Plan, history: History) -> Iterator[Gap]:
    """Yield a gap if a built-in workload could not parse a read, and no fault explains that.

    An adapter's library may raise any exception until it has reconnected. A client that the plan
    defines did get a response, which only a fault in progress can have cut short. While a file is
    damaged, nothing explains such a read, because the response may contain the damage.
    """
    if plan.has_opaque_operations or not (reads := find_unparsed_reads(history)):
        return
    has_response = get_system_traits(plan.system.name).plan_defines_client
    windows = FaultWindows(history, 0 if has_response else plan.recovery_time)
    damaged = DamagedNodes(history)
    unexplained = [
        read
        for read in reads
        if damaged.list_at(read.invoke.time)
        or not windows.overlaps(read.invoke.time, read.end_time)
    ]
    if unexplained:
        yield Gap(
            GapCode.READS_NOT_CHECKED,
            describe_unparsed_reads(unexplained),
            "The system may have returned damaged data. If the response is an error, declare it "
            "under `client`, as in `unknown_if: {contains: ERR}`. If it is a value, make the "
            "client's `read` accept it.",
        )
