"""Construct the parts of a run to which a sweep has assigned a session."""

from __future__ import annotations

from collections.abc import Mapping

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.plan_sections import get_session, has_command
from weaklink.apps.services.building.assembler import ApplicationAssembler
from weaklink.apps.services.building.checkers import ApplicationCheckerBuilder
from weaklink.apps.services.building.workload_builder import get_python_declarations
from weaklink.apps.services.checkers.step_faults import StepFaultsAppliedChecker
from weaklink.apps.sweep.effects.checker import EffectChecker
from weaklink.apps.sweep.scenario.session import add_session
from weaklink.checker.interface import Checker
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.nemesis.catalog import STEP


class SessionCheckerBuilder(ApplicationCheckerBuilder):
    """Checks the effects of a session's requests. Its probes replace the availability check."""

    def build(self) -> dict[str, Checker]:
        plan = self._plan
        session = get_session(plan)
        assert session is not None

        checkers = self._build_data_checkers() if session.applies_checks else {}
        checkers["faults-applied"] = StepFaultsAppliedChecker([STEP.kind], required=False)
        if session.applies_checks:
            names = [name for name in plan.checkers if name != "availability"]
            self._add_named_checkers(checkers, names if has_command(plan) else ["stats", *names])
        checkers[EffectChecker.name] = EffectChecker(session, plan.recovery_time)
        return checkers


class SessionAssembler(ApplicationAssembler):
    """Assembles a run in which the session sends the requests and injects the faults."""

    checker_builder = SessionCheckerBuilder

    def build_driver_config(self, built: BuiltPlan) -> ApplicationConfig:
        config = super().build_driver_config(built)
        return add_session(config, self._plan, get_python_declarations(built))

    def build_health_check(self, built: BuiltPlan, checkers: Mapping[str, Checker]) -> None:
        return None  # The session makes requests fail on purpose.
