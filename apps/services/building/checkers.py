"""Construct the checkers for the operations and properties that a plan defines."""

from __future__ import annotations

from weaklink.apps.intercept.lasting_faults import has_lasting_faults
from weaklink.apps.plan_sections import (
    OPERATIONS,
    ApplicationSection,
    get_session,
    has_custom_operations,
    has_user_class,
)
from weaklink.apps.services.building.workload_builder import (
    get_declared_operations,
    list_properties,
)
from weaklink.apps.services.checkers.attempts import ClientPlacement
from weaklink.apps.services.checkers.availability import (
    ApplicationAvailabilityChecker,
    LastingFaultAvailabilityChecker,
)
from weaklink.apps.services.checkers.evidence import (
    ApplicationEvidenceChecker,
    PythonEvidenceChecker,
)
from weaklink.apps.services.checkers.operation_assertions import OperationAssertionChecker
from weaklink.apps.services.checkers.properties import PropertyChecker
from weaklink.apps.services.checkers.step_faults import StepFaultsAppliedChecker
from weaklink.apps.services.op_templates import parse_login
from weaklink.checker.interface import Checker
from weaklink.harness.build.checkers import CheckerBuilder, names_any_check
from weaklink.harness.build.plan_builder import CheckablePlan


class ApplicationCheckerBuilder(CheckerBuilder):
    """Adds the checks of the plan's own operations and properties."""

    _faults_checker_class = StepFaultsAppliedChecker

    def _build_evidence_checker(self) -> Checker:
        plan = self._plan
        checker_class = (
            PythonEvidenceChecker if has_user_class(plan) else ApplicationEvidenceChecker
        )
        return checker_class(
            get_declared_operations(self._built),
            plan.thresholds,
            self._built.nodes,
            has_checks=bool(list_properties(self._built)) or names_any_check(plan),
        )

    def _build_data_checkers(self) -> dict[str, Checker]:
        checkers = super()._build_data_checkers()
        if has_custom_operations(self._plan):
            checkers[OperationAssertionChecker.name] = _build_assertion_checker(
                self._built, allows_outage=self._allows_outage
            )
        return checkers | _build_property_checkers(self._built)

    def _build_availability_checker(self) -> Checker:
        plan = self._plan
        if has_custom_operations(plan):
            return ApplicationAvailabilityChecker(
                recovery_time=self._recovery_time,
                allow_late_recovery=plan.recovery_time is None,
                placement=ClientPlacement(self._built.nodes, plan.concurrency),
                is_python=has_user_class(plan),
                has_lasting_faults=has_lasting_faults(plan),
            )
        if has_lasting_faults(plan):
            return LastingFaultAvailabilityChecker(
                recovery_time=self._recovery_time, allow_late_recovery=plan.recovery_time is None
            )
        return super()._build_availability_checker()


def _build_assertion_checker(built: CheckablePlan, *, allows_outage: bool) -> Checker:
    """Construct the check of the assertions and expectations in the plan's operations."""
    plan = built.plan
    return OperationAssertionChecker(
        get_declared_operations(built),
        plan.recovery_time,
        has_lasting_faults=has_lasting_faults(plan),
        live_clients=0 if plan.driver.is_simulated else plan.concurrency,
        placement=ClientPlacement(built.nodes, plan.concurrency),
        allows_outage=allows_outage,
        is_scenario=bool(get_session(plan)),
        is_python=has_user_class(plan),
    )


def _build_property_checkers(built: CheckablePlan) -> dict[str, Checker]:
    """Construct a checker for each property, by the property's name."""
    plan = built.plan
    is_live = not plan.driver.is_simulated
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
        for prop in list_properties(built)
    }
