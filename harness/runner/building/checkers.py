"""Assemble the checkers of a run."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker import REGISTRY
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.backup_restore import RestoreAwareChecker
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.corruption import CorruptionChecker
from weaklink.checker.run.evidence import DeclaredOperation, EvidenceChecker
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.checker.run.operation_assertions import OperationAssertionChecker
from weaklink.checker.run.properties import PropertyChecker
from weaklink.checker.run.recovery import ClientPlacement
from weaklink.checker.run.thresholds import ThresholdChecker
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.plugins import import_object
from weaklink.harness.client.op_templates import parse_custom_operations, parse_login
from weaklink.harness.contracts.checker import Checker, OnlineChecker, Verdict
from weaklink.harness.contracts.nemesis import CORRUPT_FILE
from weaklink.harness.contracts.system import is_import_path, short_name
from weaklink.harness.mutation.op_semantics import READ_OPS, find_custom_read_ops, is_read
from weaklink.harness.plan.schema import OPERATIONS, Plan
from weaklink.harness.runner.building.lasting_faults import has_lasting_faults
from weaklink.harness.runner.building.plan_builder import BuiltPlan, CheckablePlan
from weaklink.harness.runner.building.system_config import log_rules
from weaklink.harness.runner.building.validation import fault_kind


def build_checkers(built: CheckablePlan, *, reports_state: bool) -> dict[str, Checker]:
    """Return the standard checkers and those of the plan's workload and properties, by name.

    `reports_state` says whether nodes report their final state, which the convergence check needs.
    """
    plan = built.plan
    workload = built.workload
    nodes = built.nodes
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
    if not (workload_checkers or plan.sweep_session):
        checkers[EvidenceChecker.name] = EvidenceChecker(
            list_declared_operations(built, required_ops),
            plan.thresholds,
            nodes,
            is_python=plan.has_user_class,
            has_checks=bool(built.properties) or _names_any_check(plan),
        )
    if reports_state:
        checkers["convergence"] = ConvergenceChecker(nodes)
    placement = ClientPlacement(nodes, plan.concurrency)
    corruptions = [fault for fault in plan.nemesis if fault.name == CORRUPT_FILE]
    allows_outage = any(fault.options.get("allow_outage") for fault in corruptions)
    if corruptions:
        operations = list_declared_operations(built, required_ops)
        reads = {name for name, operation in operations.items() if operation.is_read}
        checkers[CorruptionChecker.name] = CorruptionChecker(lambda op: is_read(op, reads))
    if plan.has_custom_operations:
        checkers[OperationAssertionChecker.name] = OperationAssertionChecker(
            list_declared_operations(built, required_ops),
            plan.recovery_time,
            has_lasting_faults=has_lasting_faults(plan),
            live_clients=0 if plan.driver.deterministic else plan.concurrency,
            placement=placement,
            allows_outage=allows_outage,
            is_scenario=bool(plan.sweep_session),
            is_python=plan.has_user_class,
        )
    is_live = not built.plan.driver.deterministic
    login = parse_login(plan.workload.options) if plan.workload.name == OPERATIONS else None
    checkers |= {
        prop.name: PropertyChecker(
            prop,
            plan.recovery_time,
            is_live=is_live,
            has_own_user=bool(login and login.expressions),
            has_long_watch=not is_live and plan.settle is None,
            has_lasting_faults=has_lasting_faults(plan),
        )
        for prop in built.properties
    }
    kinds = [fault_kind(fault.name) for fault in plan.nemesis]
    checkers["faults-applied"] = FaultsAppliedChecker(
        kinds, required=plan.thresholds.all_faults_applied, requires_overlap=True, nodes=nodes
    )
    recovery = None if built.may_destroy_data or allows_outage else plan.final_read_delay
    availability = AvailabilityChecker(
        max_outage=None if plan.max_outage is None else plan.max_outage / SECOND,
        recovery_time=recovery,
        placement=placement,
        allow_late_recovery=plan.recovery_time is None,
        has_lasting_faults=has_lasting_faults(plan),
        may_end_early=plan.ops is not None and not plan.has_custom_operations,
        has_custom_operations=plan.has_custom_operations,
        is_python=plan.has_user_class,
    )
    checkers.setdefault("availability", availability)  # A workload may have its own.
    for name in plan.checkers if plan.has_command else ("stats", *plan.checkers):
        if is_import_path(name):
            checkers[short_name(name)] = built.custom_checkers[name]
        else:
            checkers.setdefault(name, import_object(REGISTRY[name])())
    if session := plan.session:
        from weaklink.checker.effects.checker import EffectChecker

        del checkers["availability"]  # Probes take its place.
        if not session.applies_checks:
            checkers.clear()
        checkers["faults-applied"] = FaultsAppliedChecker(["step"], required=False)
        checkers[EffectChecker.name] = EffectChecker(session, plan.recovery_time)
    return checkers


def list_declared_operations(
    built: CheckablePlan, names: Sequence[str]
) -> dict[str, DeclaredOperation]:
    """Return the plan's facts about each operation type, such as whether it is a read.

    The result is keyed by operation name. If the plan defines its own operations, the result
    describes those. Otherwise it describes `names`, the operations of a built-in workload.
    """
    plan = built.plan
    if plan.has_user_class:
        return {
            it.name: DeclaredOperation(it.min_ok_ops, it.dependencies, it.read_only)
            for it in built.python.operations
        }
    if plan.workload.name != OPERATIONS:
        return {name: DeclaredOperation(is_read=name in READ_OPS) for name in names}
    reads = find_custom_read_ops(plan.workload.options["operations"])
    return {
        name: DeclaredOperation(
            template.min_ok_ops, template.dependencies, name in reads, template.expectation_count
        )
        for name, template in parse_custom_operations(plan.workload.options).items()
    }


def _names_any_check(plan: Plan) -> bool:
    """Return whether a plan asks for a check other than a property that could find a violation.

    That can be a checker, a forbidden log pattern, `max_outage`, or an expected `invalid` verdict.
    """
    logs = log_rules(plan)
    return bool(
        set(plan.checkers) - {"stats", "faults-applied"}  # These cannot find a violation.
        or any(rules.forbid for rules in (logs, *logs.services.values()))
        or plan.max_outage is not None
        or Verdict.INVALID in plan.expect.values()
    )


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
