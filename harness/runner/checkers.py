"""Assemble the checkers of a run."""

from __future__ import annotations

from weaklink.checker import REGISTRY
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.backup_restore import RestoreAwareChecker
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.checker.run.properties import FunctionPropertyChecker, QueryPropertyChecker
from weaklink.checker.run.recovery import ClientPlacement
from weaklink.checker.run.thresholds import ThresholdChecker
from weaklink.harness.base.plugins import import_object
from weaklink.harness.contracts.checker import Checker, OnlineChecker
from weaklink.harness.contracts.properties import PythonProperty
from weaklink.harness.contracts.system import is_import_path, short_name
from weaklink.harness.runner.plan_builder import BuiltPlan, CheckablePlan
from weaklink.harness.runner.validation import fault_kind


def build_checkers(built: CheckablePlan, *, reports_state: bool) -> dict[str, Checker]:
    """Return the standard checkers and those of the plan's workload and properties, by name.

    `reports_state` says whether nodes report their final state, which the convergence check needs.
    """
    plan, workload, nodes = built.plan, built.workload, built.nodes
    workload_checkers = workload.checkers
    if any(fault.name == "restore" for fault in plan.nemesis):
        reads_at_end = workload.final_generator is not None and not workload.supports_op_list
        workload_checkers = {
            name: RestoreAwareChecker(item, last_branch_only=reads_at_end)
            for name, item in workload_checkers.items()
        }
    required_ops = tuple(sorted(workload.workload_operations or workload.required_operations))
    checkers: dict[str, Checker] = {
        name: ThresholdChecker(item, plan.thresholds, required_ops, nodes)
        for name, item in workload_checkers.items()
    }
    if reports_state:
        checkers["convergence"] = ConvergenceChecker(nodes)
    for item in built.properties:
        if isinstance(item, PythonProperty):
            checkers[item.name] = FunctionPropertyChecker(
                item.name, built.property_functions.get(item.name)
            )
        else:
            checkers[item.name] = QueryPropertyChecker(item)
    kinds = [fault_kind(fault.name) for fault in plan.nemesis]
    checkers["faults-applied"] = FaultsAppliedChecker(
        kinds, required=plan.thresholds.all_faults_applied
    )
    # After silent wipes, a majority may have lost its data. A correct system then stops serving.
    may_stop = any(fault.options.get("silent_wipe") for fault in plan.nemesis)
    recovery = None if may_stop else plan.recovery_time
    availability = AvailabilityChecker(
        recovery_time=recovery, placement=ClientPlacement(nodes, plan.concurrency)
    )
    checkers.setdefault("availability", availability)  # A workload may have its own.
    for name in ("stats", *plan.checkers):
        if is_import_path(name):
            checkers[short_name(name)] = built.custom_checkers[name]
        else:
            checkers.setdefault(name, import_object(REGISTRY[name])())
    return checkers


def build_online_checker(built: BuiltPlan) -> OnlineChecker | None:
    """Return the checker that runs during the test, if the plan has `stop_on`.

    In a simulation it runs in step with the test, so that the run always stops at the same point.
    In a live run it has its own process.
    """
    capable = [
        checker
        for checker in built.workload.checkers.values()
        if hasattr(checker, "create_online_checker")
    ]
    if not built.plan.stop_on or not capable:
        return None
    online: OnlineChecker = capable[0].create_online_checker(
        in_subprocess=not built.plan.driver.deterministic
    )
    return online
