"""Validate a plan by constructing its components, and keep them for a run.

This is the only validator. It continues after an error, so that it finds all problems at once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict

from weaklink.checker.interface import Checker
from weaklink.harness.base.errors import PlanError, SourceLocation, UserError, ValidationIssue
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    OptionPath,
    format_path,
)
from weaklink.harness.build import components
from weaklink.harness.build.checker_validation import check_checkers
from weaklink.harness.build.driver_providers import is_driver_installed
from weaklink.harness.build.driver_validation import check_driver
from weaklink.harness.build.host_faults import explain_unavailable_fault
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import check_fuzz_options
from weaklink.harness.build.system_config import locate_errors, log_rules
from weaklink.harness.build.workload_builder import WorkloadBuilder, try_build
from weaklink.harness.build.workload_support import find_support_error
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import SystemSpec, select_driver
from weaklink.harness.interfaces.system import System, all_node_ids, is_import_path
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.env_files import check_program_files
from weaklink.harness.plan.parser import ParsedPlan
from weaklink.harness.plan.schema import STANDARD_TEST, ComponentSpec, Plan, list_package_names
from weaklink.nemesis.actions import STALL_ACTIONS, FailDiskCalls
from weaklink.nemesis.catalog import get_fault_type
from weaklink.nemesis.episodes.expansion import expand_standard_test, find_name_errors
from weaklink.nemesis.episodes.visits import find_endless_episodes, find_episode_errors
from weaklink.nemesis.faults.target import find_representative_nodes
from weaklink.nemesis.schedule.chains import find_chain_errors
from weaklink.nemesis.schedule.package import NemesisPackage
from weaklink.nemesis.targets import RELATIVE_TARGETS
from weaklink.nemesis.validation.durability import find_durability_errors
from weaklink.nemesis.validation.limits import may_destroy_data
from weaklink.nemesis.validation.support import check_fault
from weaklink.nemesis.validation.targets import TargetScope
from weaklink.systems import get_system_traits
from weaklink.workloads.validation import check_workload

# More errors than this are of no use, and each suggestion of a spelling takes milliseconds.
MAX_INVALID_FAULTS = 100


class CheckablePlan(Struct, frozen=True):
    """A plan with the components that are needed to check a history.

    Attributes:
        plan: The plan.
        workload: Its workload.
        nodes: The nodes that clients send requests to.
        workload_builder: What constructed the workload.
        faults: Its faults, except user code that may not be imported.
        custom_checkers: The user-defined checkers, by their "module:factory" reference.
        may_destroy_data: Whether the faults may destroy more data than the system tolerates.
    """

    plan: Plan
    workload: Workload
    nodes: tuple[NodeId, ...]
    workload_builder: WorkloadBuilder
    faults: Sequence[NemesisPackage]
    custom_checkers: Mapping[str, Checker]
    may_destroy_data: bool

    @property
    def operation_names(self) -> tuple[str, ...]:
        """The sorted names of the operations that the workload performs."""
        return tuple(sorted(self.workload.workload_operations or self.workload.required_operations))

    @property
    def read_names(self) -> frozenset[str]:
        """The names of the workload's read-only operations."""
        return self.workload_builder.select_reads(self.operation_names)


class BuiltPlan(CheckablePlan, frozen=True):
    """A valid plan with all its components. They have state, so they serve one run only."""

    spec: SystemSpec
    system: System

    def list_upgrades(self) -> list[tuple[NodeId, Mapping[str, Any]]]:
        """Return one target in each service of each `upgrade` fault, with the changed options."""
        return [
            (node, fault.needs.new_options)
            for fault in self.faults
            if fault.needs.new_options is not None
            for node in find_representative_nodes(fault.targets, self.system)
        ]

    def list_systems(self) -> list[System]:
        """Return the system, followed by those that the `upgrade` faults switch to."""
        build = self.workload_builder.build_system
        upgraded = [
            components.build_upgraded_system(build, self.spec, node, changes)
            for node, changes in self.list_upgrades()
        ]
        return [self.system, *upgraded]


def as_plan(runnable: Plan | BuiltPlan) -> Plan:
    """Return the plain Plan of `runnable`, which unlike a BuiltPlan can be pickled."""
    return runnable.plan if isinstance(runnable, BuiltPlan) else runnable


class PlanBuilder:
    """A builder that constructs the rest of a resolved plan, and collects all `errors`.

    In its `plan`, the standard test is expanded to its episodes, if the system could be built.
    """

    def __init__(self, resolved: ResolvedPlan) -> None:
        self.plan = plan = resolved.plan
        self.system = resolved.valid_system
        self.workload = resolved.valid_workload
        self._resolved = resolved
        self._errors: list[OptionError] = []
        self._faults: list[NemesisPackage] = []
        self._checkers: dict[str, Checker] = {}
        self._errors += find_episode_errors(plan)
        if self.system is not None:
            self._errors += find_name_errors(plan, self.system)
            self._errors += find_durability_errors(plan, self.system)
        self._build()
        if self.system is not None and plan.has_standard_test and not self._errors:
            self._expand_standard_test(self.system)
        self.errors = locate_errors(plan, self._errors)

    @classmethod
    def from_parsed(cls, parsed: ParsedPlan, *, imports_plugins: bool) -> PlanBuilder:
        """Validate a parsed plan and the files that it names, and return its builder.

        Raises:
            PlanError: With every problem, each at the line that the user wrote.
        """
        plan = parsed.plan or parsed.require_valid()
        resolved = ResolvedPlan(plan, imports_plugins=imports_plugins)
        builder = cls(resolved)
        file_errors, file_issues = check_program_files(plan)
        if builder.system is not None:
            system_errors = OptionErrors(builder.system.find_file_errors())
            file_errors += locate_errors(plan, system_errors.with_path_prefix("system").errors)
        parsed.issues.extend(file_issues)
        parsed.require_valid([*builder.errors, *file_errors, *check_fuzz_options(resolved)])
        return builder

    def to_checkable_plan(self) -> CheckablePlan:
        """Return the plan with the components that are needed to check a history.

        Raises:
            PlanError: If the plan is invalid.
        """
        raise_plan_errors(self.plan, self.errors)
        assert self.workload is not None
        return CheckablePlan(
            self.plan,
            self.workload,
            self._resolved.nodes,
            self._resolved.workload_builder,
            self._faults,
            self._checkers,
            may_destroy_data(self.plan, self.system),
        )

    def to_built_plan(self) -> BuiltPlan:
        """Return the plan with its constructed system, workload and faults, ready to run.

        Raises:
            PlanError: If the plan is invalid.
            UserError: If a component was skipped, because `imports_plugins` is off.
        """
        plan = self.plan
        specs = (plan.system, plan.workload, *plan.nemesis)
        for name in (*(spec.name for spec in specs), *plan.checkers):
            if not self._resolved.may_build(name):
                raise UserError(f"the plan is not trusted, so {name!r} was not imported")
        checkable = self.to_checkable_plan()
        assert self.system is not None
        return BuiltPlan(
            **asdict(checkable),
            spec=self._resolved.spec,
            system=self.system,
        )

    def _build(self) -> None:
        """Construct and validate every part of the plan, and collect the errors."""
        plan = self.plan
        try_build(self._errors, ("system",), log_rules, plan)
        self._errors += self._resolved.errors
        self._check_workload()
        self._build_faults(self._resolved.unbound_system)
        workload_builder = self._resolved.workload_builder
        declared = workload_builder.build_checks(self._resolved.unbound_system, self._errors)
        for index, name in enumerate(plan.checkers):
            if is_import_path(name) and self._resolved.imports_plugins:
                if checker := try_build(
                    self._errors, ("checkers", index), components.build_checker, name
                ):
                    self._checkers[name] = checker
        self._errors += check_driver(plan, self.system)
        self._errors += check_checkers(
            plan, self.workload, self.system, declared, workload_builder.list_automatic_checks()
        )

    def _expand_standard_test(self, system: System) -> None:
        """Replace `standard` with the episodes that suit the system, and construct their faults."""
        plan = self.plan

        def explain_unsupported(fault: ComponentSpec) -> str:
            options = {"episode": "trial", **fault.options}
            if options.get("targets") in RELATIVE_TARGETS:  # They depend on an earlier fault.
                del options["targets"]
            alone = ComponentSpec(fault.name, options)
            errors = PlanBuilder(self._resolved.with_changes(nemesis=(alone,))).errors
            return errors[0].message if errors else ""

        def explain_unavailable(fault: ComponentSpec) -> str:
            return explain_unavailable_fault(plan, system, get_fault_type(fault.name).name)

        self.plan = expand_standard_test(
            plan,
            system,
            explain_unsupported,
            explain_unavailable,
            has_independent_clients=bool(self.workload and self.workload.supports_pinned_clients),
        )
        if not self.plan.nemesis:
            message = "no episode of the standard test is left"
            self._errors.append(OptionError(("nemesis",), message, OptionCode.CONFLICT))
        self._faults = []
        self._build_faults(self._resolved.unbound_system)

    def _check_workload(self) -> None:
        """Record how the workload conflicts with the system or the plan."""
        plan = self.plan
        if self.system and (unsupported := find_support_error(plan, self.workload, self.system)):
            # The workload's other errors would only distract from this one.
            self._errors = [error for error in self._errors if error.path[:1] != ("workload",)]
            self._errors.append(unsupported)
        elif self.workload:
            self._errors += check_workload(
                plan,
                self.workload,
                self.system,
                has_services=get_system_traits(plan.system.name).has_services,
            )

    def _build_faults(self, system: System | None) -> None:
        """Construct and validate the plan's faults. `system` is None if it could not be built."""
        plan = self.plan
        services = self._resolved.services
        if services is None:
            return  # The names of its services are unknown, so every target would seem wrong.
        scope = TargetScope(services, all_node_ids(system) if system else ())
        packages = {}
        invalid_count = 0
        for index, (fault, name) in enumerate(
            zip(plan.nemesis, list_package_names(plan), strict=True)
        ):
            if fault.name == STANDARD_TEST or not self._resolved.may_build(fault.name):
                continue
            build = partial(components.build_fault, plan, fault, index, name, scope)
            package = try_build(self._errors, ("nemesis", index), build)
            if package is None:
                invalid_count += 1
                if invalid_count == MAX_INVALID_FAULTS and index + 1 < len(plan.nemesis):
                    message = f"not checked, like all later entries, after {invalid_count} errors"
                    self._errors.append(OptionError(("nemesis", index + 1), message))
                    return
                continue
            self._faults.append(package)
            packages[index] = package
            if self.system is not None:
                self._check_fault(("nemesis", index), fault, package, self.system)
        self._errors += find_endless_episodes(plan, packages)
        targets = {index: package.targets for index, package in packages.items()}
        self._errors += find_chain_errors([fault.options for fault in plan.nemesis], targets)

    def _check_fault(
        self, path: OptionPath, fault: ComponentSpec, package: NemesisPackage, system: System
    ) -> None:
        """Record an error if the system or the driver does not support a fault of the plan."""
        plan = self.plan
        errors = list(check_fault(path, fault, package, system))
        self._errors += errors
        is_supported = all(error.code is not OptionCode.UNSUPPORTED for error in errors)
        if is_supported and (upgrade := package.needs.new_options):
            build = partial(
                components.build_upgraded_system,
                self._resolved.workload_builder.build_system,
                self._resolved.spec,
            )
            for node in find_representative_nodes(package.targets, system):
                try_build(self._errors, (*path, "to"), build, node, upgrade)
        if not is_driver_installed(select_driver(plan.driver, system)):
            return  # `check_driver` reports that.
        supported = components.build_driver(plan, system).supported_actions
        required = package.nemesis.required_actions
        if missing := [action for action in required if not issubclass(action, tuple(supported))]:
            names = ", ".join(sorted(action.__name__ for action in missing))
            message = f"the {plan.driver} driver does not support the fault {fault.name} ({names})"
            if FailDiskCalls in missing:
                message = "a simulation cannot inject I/O errors: use `driver: live` or `vm`"
            if STALL_ACTIONS.issuperset(missing):
                message = (
                    f"the {plan.driver} driver cannot stall threads, because it does not schedule "
                    "them: use `driver: vm` (--driver vm), or `pause` to stop whole nodes"
                )
            self._errors.append(OptionError(path, message, OptionCode.UNSUPPORTED))


def find_plan_errors(plan: Plan) -> list[OptionError]:
    """Return the errors in a plan's system, workload and faults, without importing user code."""
    return PlanBuilder(ResolvedPlan(plan, imports_plugins=False)).errors


def is_runnable(plan: Plan | ResolvedPlan) -> bool:
    """Return whether a plan is valid, by importing and constructing all its components."""
    return not PlanBuilder(plan if isinstance(plan, ResolvedPlan) else ResolvedPlan(plan)).errors


def raise_plan_errors(plan: Plan, errors: Sequence[OptionError]) -> None:
    """Raise a PlanError that lists `errors`, unless there are none."""
    if errors:
        location = SourceLocation(str(plan.path or plan.name))
        raise PlanError(
            [
                ValidationIssue(location, format_path(error.path), error.message, error.code)
                for error in errors
            ]
        )
