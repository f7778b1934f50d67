"""Turn the operations of a run into a list in its plan, so that single ones can be removed."""

from __future__ import annotations

from collections import defaultdict, deque

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.build.workload_builder import build_plan_workload
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import PinnedClients, Plan, ScheduledOp
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.plan_times import floor_to_ms, truncate_plan

MAX_SCHEDULED_OPS = 3_000  # The most operations that a plan may list.


def make_ops_explicit(run: FailingRun) -> Plan | None:
    """Return the run's plan with a fixed list of operations instead of random ones.

    The list is taken from the run's history, and includes the final reads. If the workload cannot
    replay given operations, the list has only their start times. Return None if the run has more
    than MAX_SCHEDULED_OPS operations.
    """
    plan = run.plan
    invoked = [call.invoke for call in run.history.calls]
    if len(invoked) > MAX_SCHEDULED_OPS:
        return None
    plan = replace(plan, burst_on_role_change=0)
    if not build_plan_workload(plan).supports_op_list:
        return replace(
            plan, ops=tuple(ScheduledOp(op.time) for op in invoked if op.time < plan.time_limit)
        )

    end = max(plan.time_limit, floor_to_ms(run.failure_time or 0) + MS)
    ops = []
    for op in invoked:
        key = None if op.key is UNSET else op.key
        ops.append(
            ScheduledOp(op.time, _client_index(plan, op), op.f, key, op.value, op.node or "")
        )
    plan = replace(plan, ops=tuple(ops), pinned_clients=PinnedClients())
    return truncate_plan(replace(plan, nemesis=extract_applied_faults(plan, run.history)), end)


def has_explicit_ops(plan: Plan) -> bool:
    """Return whether the plan lists its operations in full, and not only their times."""
    return bool(plan.ops and plan.ops[0].f)


def find_counterexample_ops(run: FailingRun) -> set[int]:
    """Return the indexes in `plan.ops` of the counterexample's operations.

    This relies on each client executing its operations in the listed order.
    """
    plan = run.plan
    indexes = set()
    pending: dict[int | None, deque[int]] = defaultdict(deque)
    for op_index, op in enumerate(plan.ops or ()):
        pending[op.client].append(op_index)
    for call_index, call in enumerate(run.history.calls):
        client = _client_index(plan, call.invoke) if has_explicit_ops(plan) else None
        if queue := pending[client]:
            op_index = queue.popleft()
            if call_index in run.counterexample:
                indexes.add(op_index)
    return indexes


def _client_index(plan: Plan, op: Op) -> int:
    return int(op.process) % plan.concurrency
