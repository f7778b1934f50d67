"""Construct the checkers for the operations and properties that a plan defines."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.apps.plan_sections import OPERATIONS, ApplicationSection, get_session, has_user_class
from weaklink.apps.services.checkers.evidence import DeclaredOperation, EvidenceChecker
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
from weaklink.apps.services.checkers.properties import PropertyChecker
from weaklink.checker.run.attempts import ClientPlacement
from weaklink.checker.run.corruption import CorruptionChecker
from weaklink.harness.client.op_templates import parse_custom_operations, parse_login
from weaklink.harness.client.read_ops import READ_OPS, find_custom_read_ops, is_read
from weaklink.harness.contracts.checker import Checker, Verdict
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.lasting_faults import has_lasting_faults
from weaklink.harness.runner.building.plan_builder import CheckablePlan
from weaklink.harness.runner.building.system_config import log_rules


def build_evidence_checker(built: CheckablePlan) -> Checker:
    """Construct the check that a workload without checkers did enough to test anything."""
    plan = built.plan
    return EvidenceChecker(
        list_declared_operations(built, built.operation_names),
        plan.thresholds,
        built.nodes,
        is_python=has_user_class(plan),
        has_checks=bool(built.properties) or _names_any_check(plan),
    )


def build_corruption_checker(built: CheckablePlan) -> Checker:
    """Construct the check of how a program behaves after its files were damaged."""
    operations = list_declared_operations(built, built.operation_names)
    reads = {name for name, operation in operations.items() if operation.is_read}
    return CorruptionChecker(lambda op: is_read(op, reads))


def build_assertion_checker(built: CheckablePlan, *, allows_outage: bool) -> Checker:
    """Construct the check of the assertions and expectations in the plan's operations."""
    plan = built.plan
    return OperationAssertionChecker(
        list_declared_operations(built, built.operation_names),
        plan.recovery_time,
        has_lasting_faults=has_lasting_faults(plan),
        live_clients=0 if plan.driver.deterministic else plan.concurrency,
        placement=ClientPlacement(built.nodes, plan.concurrency),
        allows_outage=allows_outage,
        is_scenario=bool(get_session(plan)),
        is_python=has_user_class(plan),
    )


def build_property_checkers(built: CheckablePlan) -> dict[str, Checker]:
    """Construct a checker for each property, by the property's name."""
    plan = built.plan
    is_live = not plan.driver.deterministic
    login = parse_login(plan.workload.options) if plan.workload.name == OPERATIONS else None
    return {
        prop.name: PropertyChecker(
            prop,
            plan.recovery_time,
            is_live=is_live,
            has_own_user=bool(login and login.expressions),
            has_long_watch=not is_live and plan.get_section(ApplicationSection).settle is None,
            has_lasting_faults=has_lasting_faults(plan),
        )
        for prop in built.properties
    }


def list_declared_operations(
    built: CheckablePlan, names: Sequence[str]
) -> dict[str, DeclaredOperation]:
    """Return the plan's facts about each operation type, such as whether it is a read.

    The result is keyed by operation name. If the plan defines its own operations, the result
    describes those. Otherwise it describes `names`, the operations of a built-in workload.
    """
    plan = built.plan
    if has_user_class(plan):
        operations = built.python.operations if built.python else ()
        return {
            operation.name: DeclaredOperation(
                operation.min_ok_ops, operation.dependencies, operation.read_only
            )
            for operation in operations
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
