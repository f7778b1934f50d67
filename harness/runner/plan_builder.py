"""Validate a plan by constructing its components, and keep them for a run.

This is the only validator. It continues after an error, so that it finds all problems at once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec import Struct
from msgspec.structs import asdict, replace

from weaklink import systems, workloads
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    OptionPath,
    format_path,
)
from weaklink.harness.client.op_templates import has_login, parse_custom_operations, parse_login
from weaklink.harness.contracts.application import ApplicationPort
from weaklink.harness.contracts.checker import Checker
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.system import System, is_import_path, node_names
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.schema import COMPOSE, ComponentSpec, Plan, list_package_names
from weaklink.harness.plan.tunables import strip_service_prefix
from weaklink.harness.properties.python_declarations import PythonDeclarations
from weaklink.harness.properties.syntax import Property, parse_properties
from weaklink.harness.runner import components, validation
from weaklink.harness.runner.plan_info import tunable_settings
from weaklink.harness.runner.python_code import import_python_code
from weaklink.harness.runner.seeded_bugs import without_bug
from weaklink.harness.runner.system_config import (
    effective_system,
    effective_traits,
    log_rules,
    path_in_plan,
)
from weaklink.nemesis.package import NemesisPackage
from weaklink.nemesis.target import expand_services, find_first_node

if TYPE_CHECKING:
    from weaklink.workloads.application.users.runtime import UserCode

T = TypeVar("T")
_SystemBuilder = Callable[[SystemSpec], System]


class CheckablePlan(Struct, frozen=True):
    """A plan with the components that are needed to check a history.

    Attributes:
        plan: The plan.
        workload: Its workload.
        nodes: The nodes that clients send requests to.
        properties: Its properties.
        python: The operations and properties that its Python code defines.
        custom_checkers: The user-defined checkers, by their "module:factory" reference.
    """

    plan: Plan
    workload: Workload
    nodes: tuple[NodeId, ...]
    properties: Sequence[Property]
    python: PythonDeclarations
    custom_checkers: Mapping[str, Checker]


class BuiltPlan(CheckablePlan, frozen=True):
    """A valid plan with all its components. They have state, so they serve one run only."""

    system: System
    faults: Sequence[NemesisPackage]
    application: ApplicationPort | None

    @property
    def read_operations(self) -> frozenset[str]:
        """The operations that the clients of an external system declare to be read-only."""
        if not isinstance(self.system, ExternalSystem):
            return frozenset()
        provider = self.application.clients if self.application else self.system
        return provider.client_settings.read_operations


def as_plan(runnable: Plan | BuiltPlan) -> Plan:
    """Return the plain Plan of `runnable`, which unlike a BuiltPlan can be pickled."""
    return runnable.plan if isinstance(runnable, BuiltPlan) else runnable


class PlanBuilder:
    """A builder that constructs the components of a plan, and collects all errors in `errors`.

    Args:
        plan: The plan.
        imports_plugins: Whether to import and construct `module:factory` components. That executes
            code which the plan names. Without it, these components are not validated.
        recorded: What the plan's Python code declared in a saved run, to use without importing it.
    """

    def __init__(
        self, plan: Plan, *, imports_plugins: bool, recorded: PythonDeclarations | None = None
    ) -> None:
        """Prepare to construct and validate the system, workload and faults of `plan`.

        If `imports_plugins` is false, user code that the plan names is neither imported nor
        validated.
        """
        self.plan = plan
        self.system: System | None = None
        self._imports_plugins = imports_plugins
        self._errors: list[OptionError] = []
        self._workload: Workload | None = None
        self._nodes: tuple[NodeId, ...] = ()
        self._faults: list[NemesisPackage] = []
        self._properties: Sequence[Property] = ()
        self._python = recorded or PythonDeclarations()
        self._user_code: UserCode | None = None
        self._checkers: dict[str, Checker] = {}
        # The plan without the parts that keep its system from being built.
        self._buildable_plan = plan
        self._build()
        self.errors = [
            OptionError(path_in_plan(plan, error.path), error.message, error.code)
            for error in self._errors
        ]

    def to_checkable_plan(self) -> CheckablePlan:
        """Return the plan with the workload, properties and checkers needed to check a history.

        The plan must be valid, and its workload must have been constructed.
        """
        assert not self.errors and self._workload is not None
        return CheckablePlan(
            self.plan,
            self._workload,
            self._nodes,
            self._properties,
            self._python,
            self._checkers,
        )

    def to_built_plan(self) -> BuiltPlan:
        """Return the plan with its constructed system, workload and faults, ready to run.

        The plan must be valid, and the builder must have been created with `imports_plugins`.
        """
        assert self._imports_plugins and self.system is not None
        return BuiltPlan(
            **asdict(self.to_checkable_plan()),
            system=self.system,
            faults=self._faults,
            application=components.build_application(self.plan, self.system, self._user_code),
        )

    def _may_build(self, name: str) -> bool:
        """Return whether the named component is built in, or importing user code is allowed."""
        return self._imports_plugins or not is_import_path(name)

    def _try_build(self, path: OptionPath, build: Callable[..., T], *args: Any) -> T | None:
        """Return `build(*args)`, or record its errors under `path` and return None."""
        try:
            return build(*args)
        except OptionErrors as error:
            self._errors += error.with_path_prefix(*path).errors
        except WeaklinkError as error:
            self._errors.append(OptionError(path, str(error)))
        return None

    def _build(self) -> None:
        """Construct and validate every part of the plan, and collect the errors."""
        plan = self.plan
        self._try_build(("system",), log_rules, plan)
        if effective_traits(plan).has_services:
            unbound = self._build_services()
        else:
            self._nodes = components.client_nodes(plan)
            if plan.has_user_class:
                message = "a `User` class needs a system that is a program, a database or services"
                self._errors.append(OptionError(("workload",), message, OptionCode.UNSUPPORTED))
            self._build_workload()
            unbound = self._build_system()
        if unbound:
            self._check_overrides()
        if self._workload:
            self._errors += validation.check_workload(plan, self._workload, self.system)
        self._build_faults(unbound)
        self._build_properties(unbound)
        for index, name in enumerate(plan.checkers):
            if is_import_path(name) and self._imports_plugins:
                if checker := self._try_build(("checkers", index), components.build_checker, name):
                    self._checkers[name] = checker
        self._errors += validation.check_driver(plan, self.system)
        self._errors += validation.check_checkers(
            plan, self._workload, self.system, [prop.name for prop in self._properties]
        )

    def _build_services(self) -> System | None:
        """Construct a system that consists of several services, and then its workload.

        The workload comes second because it depends on the services' nodes. Return the system, or
        None if the system is invalid. An invalid workload does not affect the result.
        """
        services = self._create_system(components.create_system, None)
        spec = components.system_spec(self._buildable_plan)
        if services:
            self.system = self._try_build(("workload",), components.bind_workload, services, spec)
        self._nodes = self.system.nodes if self.system else node_names(self.plan.nodes)
        self._user_code = self._import_python_code()
        self._build_workload()
        if self.system and components.system_spec(self._buildable_plan, self._workload) != spec:
            self._build_system()
        return services

    def _import_python_code(self) -> UserCode | None:
        """Import the plan's `User` class and Python properties, if that is allowed."""
        plan = self.plan
        if not (self._imports_plugins and (plan.has_user_class or plan.python_properties)):
            return None
        self._python, code = self._try_build((), import_python_code, plan) or (self._python, None)
        return code

    def _build_workload(self) -> None:
        if self.plan.has_user_class:
            build_python, operations = components.build_python_workload, self._python.operations
            workload = self._try_build(("workload",), build_python, self.plan, operations)
            self._workload = workload if operations else None
        elif self._may_build(self.plan.workload.name) and not _workload_awaits_system(self.plan):
            build = components.build_workload
            self._workload = self._try_build(("workload",), build, self.plan, self._nodes)

    def _build_system(self) -> System | None:
        """Construct, store and return the plan's system.

        Return None if it is invalid, or is user code that may not be imported.
        """
        if self._may_build(self.plan.system.name):
            self.system = self._create_system(components.build_system, self._workload)
        return self.system

    def _create_system(self, build: _SystemBuilder, workload: Workload | None) -> System | None:
        """Construct the plan's system by calling `build`, and record any errors.

        Return None if the system cannot be built. Each error is recorded under the plan key that
        caused it.

        If an override, the `bug` option or a workload option caused the error, the system is built
        again without that setting. The rest of the plan can then still be validated.
        """
        plan = self._buildable_plan
        system, errors = _try_build_system(build, plan, workload)
        system_options = effective_system(plan).options
        forwarded = (
            workload.system_options.keys() - system_options.keys() if workload else set[str]()
        )
        buildable, buildable_workload, unexplained = plan, workload, []
        for error in errors:
            key = error.path[0] if error.path else None
            if key in forwarded:
                self._errors.append(_relocate_forwarded_error(plan, error))
                buildable_workload = None
            elif name := _find_responsible_override(build, plan, workload, error):
                path = path_in_plan(plan, ("system", *error.path))
                prefix = "" if path[-1] == strip_service_prefix(name) else f"{format_path(path)}: "
                self._errors.append(
                    OptionError(("overrides", name), prefix + error.message, error.code)
                )
                buildable = _without_override(buildable, name)
            elif key == "bug" and "bug" in plan.system.options:
                self._errors += error.with_path_prefix("system").errors
                buildable = replace(buildable, system=without_bug(buildable.system))
            else:
                unexplained.append(error)
        if errors and not unexplained:
            self._buildable_plan = buildable
            return self._create_system(build, buildable_workload)
        self._errors += OptionErrors(unexplained).with_path_prefix("system").errors
        return system

    def _build_faults(self, system: System | None) -> None:
        """Construct and validate the plan's faults. `system` is None if it could not be built."""
        plan = self.plan
        if system is None and plan.system.name == COMPOSE:
            return  # The names of its services are unknown, so every target would seem wrong.
        services = system.services if system else _placeholder_services(plan)
        for index, (fault, name) in enumerate(
            zip(plan.nemesis, list_package_names(plan), strict=True)
        ):
            if not self._may_build(fault.name):
                continue
            if system:
                self._errors += validation.check_fault_nodes(("nemesis", index), fault, system)
            if services:
                fault = replace(fault, options=expand_services(fault.options, services))
            package = self._try_build(
                ("nemesis", index), components.build_fault, plan, fault, index, name
            )
            if package is not None and self.system is not None:
                self._faults.append(package)
                self._check_fault(("nemesis", index), fault, package, self.system)

    def _check_fault(
        self, path: OptionPath, fault: ComponentSpec, package: NemesisPackage, system: System
    ) -> None:
        """Record an error if the system or the driver does not support a fault of the plan."""
        plan = self.plan
        self._errors += validation.check_fault(path, fault, package.nemesis, system)
        if (upgrade := fault.options.get("to")) and (
            node := find_first_node(fault.options, system)
        ):
            spec = components.system_spec(self._buildable_plan, self._workload)
            self._try_build((*path, "to"), components.build_upgraded_system, spec, node, upgrade)
        supported = components.build_driver(plan, system).supported_actions
        if missing := package.nemesis.required_actions - supported:
            names = ", ".join(sorted(action.__name__ for action in missing))
            message = f"the {plan.driver} driver does not support the fault {fault.name} ({names})"
            self._errors.append(OptionError(path, message, OptionCode.UNSUPPORTED))

    def _build_properties(self, system: System | None) -> None:
        """Parse and validate the plan's `properties`, and add those written in Python."""
        operations, login = None, None
        with suppress(OptionErrors):  # They are reported for the workload.
            operations = parse_custom_operations(self.plan.workload.options)
            login = parse_login(self.plan.workload.options)
        parse = partial(
            parse_properties,
            self.plan.properties,
            operations,
            is_simulated=self.plan.driver == DriverMode.SIM,
            has_login=has_login(self.plan.workload.options),
        )
        self._properties = self._try_build(("properties",), parse) or ()
        if system and operations is not None:
            check = validation.check_queries
            self._try_build(("properties",), check, self._properties, operations, login, system)
        declared = {prop.name: prop for prop in self._python.properties}
        self._properties = [*({prop.name: prop for prop in self._properties} | declared).values()]

    def _check_overrides(self) -> None:
        """Record errors for unknown settings or wrong types in the plan's `overrides` section."""
        plan = self.plan
        if plan.overrides and self._workload:
            errors = [*validation.check_overrides(plan, tunable_settings(plan, self._workload))]
            paths = {error.path for error in errors}  # The system may have rejected them too.
            self._errors = [
                earlier for earlier in self._errors if earlier.path not in paths
            ] + errors


class SystemBuilder(PlanBuilder):
    """A builder that constructs and validates only the system and the driver of a plan."""

    def _build(self) -> None:
        self.system = self._create_system(components.build_system, None)
        self._errors += validation.check_driver(self.plan, self.system)


def _try_build_system(
    build: _SystemBuilder, plan: Plan, workload: Workload | None
) -> tuple[System | None, Sequence[OptionError]]:
    """Construct the plan's system, and return `(system, ())`, or `(None, errors)` on failure.

    The paths of the errors are relative to the plan's `system` section.
    """
    try:
        return build(components.system_spec(plan, workload)), ()
    except OptionErrors as error:
        return None, error.errors
    except WeaklinkError as error:
        return None, [OptionError((), str(error))]


def _workload_awaits_system(plan: Plan) -> bool:
    """Return whether validation of the plan's workload must be skipped.

    Some workloads are defined separately for each system. Such a workload cannot be looked up if
    the plan names an unknown system, for example because of a typo.
    """
    system, workload = plan.system.name, plan.workload.name
    if is_import_path(system) or system in systems.REGISTRY or system in systems.EXTERNAL_SYSTEMS:
        return False
    is_specific = any(workload in factories for factories in workloads.WORKLOADS_BY_SYSTEM.values())
    return is_specific and workload not in workloads.REGISTRY


def _without_override(plan: Plan, name: str) -> Plan:
    return replace(
        plan, overrides={key: value for key, value in plan.overrides.items() if key != name}
    )


def _find_responsible_override(
    build: _SystemBuilder, plan: Plan, workload: Workload | None, error: OptionError
) -> str | None:
    """Return the key in the plan's `overrides` that causes `error`, or None if none does.

    The system is rebuilt without each override in turn, until the error disappears.
    """
    for name in sorted(
        plan.overrides, key=lambda name: strip_service_prefix(name) not in error.path
    ):
        _, remaining = _try_build_system(build, _without_override(plan, name), workload)
        if str(error) not in map(str, remaining):
            return name
    return None


def _relocate_forwarded_error(plan: Plan, error: OptionError) -> OptionError:
    """Return `error` with its location moved to the plan's `workload` section.

    A workload can pass options on to the system. If the system rejects such an option, the user
    must fix the workload, so the error should point there.
    """
    key, system = error.path[0], plan.system.name
    path = ("workload", *error.path) if key in plan.workload.options else ("workload",)
    if error.code is OptionCode.UNKNOWN_KEY:
        message = f"the system {system!r} does not support `{key}`"
        return OptionError(path, message, OptionCode.UNSUPPORTED)
    return OptionError(path, f"`{key}` of the system {system!r}: {error.message}", error.code)


def _placeholder_services(plan: Plan) -> dict[str, list[NodeId]]:
    """Return one dummy node for each service in the plan, by service name.

    This lets faults be validated even though the system could not be built.
    """
    services = effective_traits(plan).has_services and effective_system(plan).options.get(
        "services"
    )
    return {name: [f"{name}1"] for name in services} if isinstance(services, Mapping) else {}
