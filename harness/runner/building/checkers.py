"""Assemble the checkers of a run."""

from __future__ import annotations

from weaklink.apps.plan_sections import get_session, has_command, has_user_class
from weaklink.checker import REGISTRY
from weaklink.checker.run.attempts import ClientPlacement
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.backup_restore import RestoreAwareChecker
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.checker.run.thresholds import ThresholdChecker
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.plugins import import_object
from weaklink.harness.contracts.checker import Checker, OnlineChecker
from weaklink.harness.contracts.nemesis import CORRUPT_FILE
from weaklink.harness.contracts.system import is_import_path, short_name
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.fault_kinds import fault_kind
from weaklink.harness.runner.building.lasting_faults import has_lasting_faults
from weaklink.harness.runner.building.plan_builder import BuiltPlan, CheckablePlan
from weaklink.harness.store.run_result import EVIDENCE_CHECK


def build_checkers(built: CheckablePlan, *, reports_state: bool) -> dict[str, Checker]:
    """Return the standard checkers and those of the plan's workload and properties, by name.

    `reports_state` says whether nodes report their final state, which the convergence check needs.
    """
    plan = built.plan
    checkers = _build_workload_checkers(built)
    if reports_state:
        checkers["convergence"] = ConvergenceChecker(built.nodes)
    checkers |= _build_application_checkers(built)
    checkers["faults-applied"] = FaultsAppliedChecker(
        [fault_kind(fault.name) for fault in plan.nemesis],
        required=plan.thresholds.all_faults_applied,
        requires_overlap=True,
        nodes=built.nodes,
    )
    if "availability" not in checkers:  # A workload may bring a different one.
        checkers["availability"] = _build_availability_checker(built)

    names = plan.checkers if has_command(plan) else ("stats", *plan.checkers)
    for name in names:
        if is_import_path(name):
            checkers[short_name(name)] = built.custom_checkers[name]
        else:
            checkers.setdefault(name, import_object(REGISTRY[name])())

    if session := get_session(plan):
        from weaklink.apps.sweep.effects.checker import EffectChecker

        del checkers["availability"]  # Probes take its place.
        if not session.applies_checks:
            checkers.clear()
        checkers["faults-applied"] = FaultsAppliedChecker(["step"], required=False)
        checkers[EffectChecker.name] = EffectChecker(session, plan.recovery_time)
    return checkers


def _build_workload_checkers(built: CheckablePlan) -> dict[str, Checker]:
    """Return the workload's checkers, wrapped so that too few operations give no valid verdict."""
    plan = built.plan
    workload = built.workload
    if not workload.checkers and not get_session(plan):
        from weaklink.apps.services.building.checkers import build_evidence_checker

        return {EVIDENCE_CHECK: build_evidence_checker(built)}

    restores_backups = any(fault.name == "restore" for fault in plan.nemesis)
    reads_at_end = workload.final_generator is not None and not workload.supports_op_list
    checkers: dict[str, Checker] = {}
    for name, checker in workload.checkers.items():
        if restores_backups:
            checker = RestoreAwareChecker(checker, last_branch_only=reads_at_end)
        checkers[name] = ThresholdChecker(
            checker, plan.thresholds, built.operation_names, built.nodes
        )
    return checkers


def _build_application_checkers(built: CheckablePlan) -> dict[str, Checker]:
    """Return the checkers that only programs and databases can need."""
    plan = built.plan
    corrupts_files = any(fault.name == CORRUPT_FILE for fault in plan.nemesis)
    if not (corrupts_files or plan.has_opaque_operations or built.properties):
        return {}
    from weaklink.apps.services.building import checkers as application

    checkers = {}
    if corrupts_files:
        checkers["corruption"] = application.build_corruption_checker(built)
    if plan.has_opaque_operations:
        checkers["operation-assertions"] = application.build_assertion_checker(
            built, allows_outage=_allows_outage(plan)
        )
    return checkers | application.build_property_checkers(built)


def _build_availability_checker(built: CheckablePlan) -> Checker:
    plan = built.plan
    must_recover = not (built.may_destroy_data or _allows_outage(plan))
    return AvailabilityChecker(
        max_outage=None if plan.max_outage is None else plan.max_outage / SECOND,
        recovery_time=plan.final_read_delay if must_recover else None,
        placement=ClientPlacement(built.nodes, plan.concurrency),
        allow_late_recovery=plan.recovery_time is None,
        has_lasting_faults=has_lasting_faults(plan),
        may_end_early=plan.ops is not None and not plan.has_opaque_operations,
        has_custom_operations=plan.has_opaque_operations,
        is_python=has_user_class(plan),
    )


def _allows_outage(plan: Plan) -> bool:
    return any(
        fault.name == CORRUPT_FILE and fault.options.get("allow_outage") for fault in plan.nemesis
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
