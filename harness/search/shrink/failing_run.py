"""A run that reproduces the failure, and the measure of its size."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.findings import find_crash_time
from weaklink.harness.analysis.ledger import find_workload_start
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.episode_table import EpisodeFinding
from weaklink.harness.search.random_plans.features import list_spellings
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults, get_targets
from weaklink.harness.search.shrink.plan_times import get_fault_end, get_fault_start
from weaklink.nemesis.catalog import STALL
from weaklink.nemesis.targets import list_names

STALL_WEIGHT = 4  # Stalls on one node during a whole run count as this many further faults.


class FailingRun(Struct, frozen=True):
    """A run that reproduces the failure.

    Attributes:
        plan: The plan that was run.
        history: The recorded history.
        fault_count: The number of faults that were applied.
        failure_time: The time by which the failure had fully occurred, if known.
        counterexample: The indexes in `history.calls` of the operations that prove the failure.
        depends_on_load: Whether the failure is a latency or a throughput. Fewer operations would
            change what it means, so only faults are removed.
        stalled_nodes: The mean number of nodes whose threads were stalling, over the time limit.
        finding: The failure as the verdicts of the episodes describe it, with its visit.
    """

    plan: Plan
    history: History
    fault_count: int
    failure_time: Nanos | None = None
    counterexample: frozenset[int] = frozenset()
    depends_on_load: bool = False
    stalled_nodes: float = 0
    finding: EpisodeFinding | None = None

    @property
    def op_count(self) -> int:
        """The number of client operations, including final reads."""
        return len(self.history.calls)

    @property
    def size(self) -> int:
        """The cost that the shrinker minimizes: roughly the faults times the operations.

        Stalls also count by their extent, since one such fault consists of many small ones. Each
        spelling counts as a fault, and so does the driver option `strict_directories`.
        """
        op_count = 0 if self.depends_on_load else self.op_count
        causes = self.fault_count + STALL_WEIGHT * self.stalled_nodes
        causes += len(list_spellings(self.plan))
        if self.plan.driver_options.get("strict_directories"):
            causes += 1
        return round((causes + 1) * (op_count + 20))

    def can_shrink_to(self, fault_count: int, op_count: int) -> bool:
        """Return whether a run with these counts is no larger than this one.

        The operations of real processes do not count, because they vary with the machine's load,
        or with the schedule of a guest.
        """
        if fault_count > self.fault_count:
            return False
        if self.depends_on_load or not self.plan.driver.is_simulated:
            return True
        return op_count <= self.op_count


# Runs a plan. Returns None if the run does not reproduce the failure.
Reproducer = Callable[[Plan], FailingRun | None]
# Proposes a smaller plan, given the best run and the pass's number of consecutive misses. None
# counts as a miss. A proposal is kept if it fails with a `size` that is no larger, and one that was
# tried before gets new randomness.
ShrinkPass = Callable[[FailingRun, int, Random], Plan | None]


def make_failing_run(
    plan: Plan, history: History, result: CheckResult | None, stop_time: Nanos | None
) -> FailingRun:
    """Build a FailingRun, locating the failure in the history.

    `result` is the result of the failed check, if any. `stop_time` is the time at which an
    invariant violation stopped the run, if one did.
    """
    origin = find_workload_start(history)
    if origin:  # The times in a plan count from the end of the baseline.
        history = History([replace(op, time=max(0, op.time - origin)) for op in history.ops])
    faults = extract_applied_faults(plan, history)
    stalled_nodes = _average_stalled_nodes(faults, plan.time_limit)
    run = FailingRun(plan, history, len(faults), stop_time, stalled_nodes=stalled_nodes)
    if result is None:
        return run
    if not result.anomalies:
        if result.log_excerpts:
            stop_time = result.log_excerpts[0].time
        elif stop_time is None:
            stop_time = find_crash_time(result.findings)
        if stop_time is not None:
            stop_time = max(0, stop_time - origin)
        return replace(run, failure_time=stop_time)

    anomaly = result.anomalies[0]
    op_indexes = set(anomaly.proof.ops)
    counterexample = {
        index: call for index, call in enumerate(history.calls) if call.invoke.index in op_indexes
    }

    events = [op for op in history.ops if op.index in anomaly.proof.events]
    for call in counterexample.values():
        if call.completion and call.completion.type != INFO:
            events.append(call.completion)
        else:
            events.append(call.invoke)
    failure_time = max((op.time for op in events), default=None)
    return replace(run, failure_time=failure_time, counterexample=frozenset(counterexample))


def _average_stalled_nodes(explicit_faults: Sequence[ComponentSpec], time_limit: Nanos) -> float:
    node_time = 0
    for fault in explicit_faults:
        if fault.name == STALL.name:
            node_count = len(list_names(get_targets(fault)))
            node_time += node_count * (get_fault_end(fault) - get_fault_start(fault))
    return node_time / time_limit if node_time else 0


def get_failure_time(run: FailingRun) -> Nanos:
    """Return when the failure had occurred, or the time limit if that is earlier or unknown."""
    return min(run.plan.time_limit, run.failure_time or run.plan.time_limit)
