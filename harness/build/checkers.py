"""Assemble the checkers of a run."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET

from weaklink.checker import REGISTRY
from weaklink.checker.interface import Checker, Verdict
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.backup_restore import RestoreAwareChecker
from weaklink.checker.run.checkpoints import CheckpointChecker
from weaklink.checker.run.convergence import ConvergenceChecker
from weaklink.checker.run.coverage import CoverageChecker, CoverageDemands
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.checker.run.thresholds import ThresholdChecker
from weaklink.harness.base.plugins import import_object
from weaklink.harness.build.driver_options import limits_bandwidth
from weaklink.harness.build.plan_builder import CheckablePlan
from weaklink.harness.build.system_config import log_rules
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.interfaces.performance import LIMITS_CHECK
from weaklink.harness.interfaces.system import is_import_path, short_name
from weaklink.harness.plan.schema import NO_FAULT, Plan, list_package_names
from weaklink.harness.results.outcomes import EVIDENCE_CHECK
from weaklink.nemesis.catalog import LOSE_UNSYNCED, TORN_WRITE, DataEffect, get_fault_type
from weaklink.nemesis.episodes.visits import cuts_guessed_link
from weaklink.nemesis.validation.kinds import has_data_effect
from weaklink.systems import STATE_MACHINE_SYSTEMS

# The options with which a plan chooses the nodes of a fault.
_TARGET_KEYS = ("targets", "trigger")


class CheckerBuilder:
    """Constructs the checkers of one run.

    Args:
        built: The plan and its components.
        reports_state: Whether nodes report their final state, which the convergence check needs.
    """

    _faults_checker_class = FaultsAppliedChecker

    def __init__(self, built: CheckablePlan, *, reports_state: bool) -> None:
        self._built = built
        self._plan = built.plan
        self._reports_state = reports_state
        self._allows_outage = any(fault.needs.allows_outage for fault in built.faults)
        must_recover = not (built.may_destroy_data or self._allows_outage)
        self._recovery_time = built.plan.final_read_delay if must_recover else None

    def build(self) -> dict[str, Checker]:
        """Return the checkers by name, in the order in which they are reported."""
        plan = self._plan
        checkers = self._build_workload_checkers() | self._build_data_checkers()
        checkers["faults-applied"] = self._faults_checker_class(
            [get_fault_type(fault.name).kind for fault in plan.nemesis],
            required=plan.thresholds.all_faults_applied,
            requires_overlap=True,
            nodes=self._built.nodes,
            missed_events={
                fault.name: fault.missed_event for fault in self._built.faults if fault.missed_event
            },
            in_episodes=plan.has_episodes,
            optional_effects=_list_optional_effects(plan),
        )
        if plan.has_episodes or (plan.nemesis and self._built.workload.checkers):
            checkers[CoverageChecker.name] = CoverageChecker(
                self._derive_coverage_demands(), self._built.nodes
            )
        if "availability" not in checkers:  # A workload may bring a different one.
            checkers["availability"] = self._build_availability_checker()
        if plan.limits:
            checkers[LIMITS_CHECK] = self._build_limit_checker()
        self._add_named_checkers(checkers, ("stats", *plan.checkers))
        return checkers

    def _build_workload_checkers(self) -> dict[str, Checker]:
        """Return the workload's checkers, wrapped so that too few operations cannot pass."""
        built = self._built
        workload = built.workload
        if not workload.checkers:
            return {EVIDENCE_CHECK: self._build_evidence_checker()}

        rolls_back_writes = has_data_effect(self._plan, DataEffect.ROLLS_BACK)
        reads_at_end = workload.final_generator is not None and not workload.supports_op_list
        checkers: dict[str, Checker] = {}
        for name, checker in workload.checkers.items():
            if rolls_back_writes:
                checker = RestoreAwareChecker(checker, last_branch_only=reads_at_end)
            if workload.judges_checkpoints and self._plan.has_episodes:
                checker = CheckpointChecker(checker)
            checkers[name] = ThresholdChecker(
                checker, self._plan.thresholds, built.operation_names, built.nodes
            )
        return checkers

    def _derive_coverage_demands(self) -> CoverageDemands:
        """Return what the run must cover. One that shows an expected violation needs less."""
        plan = self._plan
        thresholds = plan.thresholds
        minimum = thresholds.min_ok_ops_during_faults
        if minimum is UNSET:
            minimum = 0 if plan.has_episodes else 1  # An episode waits for its requests.
        checks = self._built.workload.checkers
        expected = {plan.expect.get(name, Verdict.VALID) for name in checks}
        must_be_complete = thresholds.all_faults_applied and not plan.expects_violation
        has_default_power_loss = not plan.has_episodes and any(
            fault.name == LOSE_UNSYNCED.name and fault.options.keys().isdisjoint(_TARGET_KEYS)
            for fault in plan.nemesis
        )
        return CoverageDemands(
            min_ok_ops=minimum if Verdict.VALID in expected else 0,
            service=thresholds.min_ok_ops_during_faults != 0 and not plan.expects_violation,
            all_faults=thresholds.all_faults_applied,
            # A search that ends a run at a deadline knows whether that is a gap.
            all_episodes=plan.has_episodes and must_be_complete and plan.episode_deadline is None,
            majority_power_loss=has_default_power_loss and must_be_complete,
            unavailable_episodes=plan.unavailable_episodes,
        )

    def _build_evidence_checker(self) -> Checker:
        """Construct the check that a workload without checkers did enough to test anything."""
        from weaklink.checker.run.evidence import EvidenceChecker

        return EvidenceChecker(
            self._built.operation_names,
            self._plan.thresholds,
            self._built.nodes,
            reads=self._built.read_names,
            has_checks=names_any_check(self._plan),
        )

    def _build_data_checkers(self) -> dict[str, Checker]:
        """Return the checkers of the system's data that do not come from the workload."""
        checkers: dict[str, Checker] = {}
        if self._reports_state:
            checkers["convergence"] = ConvergenceChecker(self._built.nodes)
        if has_data_effect(self._plan, DataEffect.DAMAGES):
            from weaklink.checker.run.corruption import CorruptionChecker

            reads = self._built.read_names
            checkers["corruption"] = CorruptionChecker(lambda op: is_read(op, reads))
        return checkers

    def _build_availability_checker(self) -> Checker:
        plan = self._plan
        workload = self._built.workload
        is_composed = workload.wrap_client is not None and not workload.native_operations
        return AvailabilityChecker(
            recovery_time=self._recovery_time,
            allow_late_recovery=plan.recovery_time is None,
            requests_may_wait=is_composed,
            has_capacity_limit=bool(plan.service_times) or limits_bandwidth(plan),
            has_hidden_backlogs=limits_bandwidth(plan) and not plan.driver.is_simulated,
            clients_retry=plan.system.name in STATE_MACHINE_SYSTEMS,
            nodes=self._built.nodes,
        )

    def _build_limit_checker(self) -> Checker:
        from weaklink.checker.run.limits import LimitChecker

        plan = self._plan
        return LimitChecker(plan.limits, plan.time_limit, plan.listed_op_count, self._built.nodes)

    def _add_named_checkers(self, checkers: dict[str, Checker], names: Sequence[str]) -> None:
        for name in names:
            if is_import_path(name):
                checkers[short_name(name)] = self._built.custom_checkers[name]
            else:
                checkers.setdefault(name, import_object(REGISTRY[name])())


def _list_optional_effects(plan: Plan) -> set[str]:
    """Return the packages of a plan's episodes that may find nothing to act on.

    A preparation only makes the last fault more harmful. An episode does not wait for unsynced
    data, and only the drivers of programs report that there was none. A link between ranks is a
    guess at which nodes talk to each other.
    """
    if not plan.has_episodes:
        return set()
    may_miss = [TORN_WRITE.name]
    if plan.system.name in STATE_MACHINE_SYSTEMS or plan.driver.is_simulated:
        may_miss.append(LOSE_UNSYNCED.name)
    episodes = [fault.name != NO_FAULT and fault.options.get("episode") for fault in plan.nemesis]
    optional = set()
    for index, package in enumerate(list_package_names(plan)):
        is_preparation = episodes[index] and episodes[index] in episodes[index + 1 :]
        fault = plan.nemesis[index]
        if is_preparation or fault.name in may_miss or cuts_guessed_link(fault):
            optional.add(package)
    return optional


def names_any_check(plan: Plan) -> bool:
    """Return whether a plan asks for another check that could find a violation.

    That can be a checker, a forbidden log pattern, a limit, or an expected `invalid` verdict.
    """
    logs = log_rules(plan)
    return bool(
        set(plan.checkers) - {"stats", "faults-applied"}  # These cannot find a violation.
        or any(rules.forbid for rules in (logs, *logs.services.values()))
        or plan.limits
        or plan.expects_violation
    )
