"""Resolve a plan: determine the system that runs, and construct it and its workload.

This is the first and more expensive half of validation. `PlanBuilder` continues from the result.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink import systems
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.options import OptionCode, OptionError, OptionErrors
from weaklink.harness.build import components
from weaklink.harness.build.seeded_bugs import without_bug
from weaklink.harness.build.system_config import effective_system
from weaklink.harness.build.workload_builder import create_workload_builder, try_build
from weaklink.harness.build.workload_defaults import apply_defaults, infer_defaults, record_promises
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import SystemSpec, select_driver
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, is_import_path, node_names
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.validation.declarations import add_plan_faults

_SystemBuilder = Callable[[SystemSpec], System]

# Neither the system nor the workload is constructed from these fields of a plan.
_UNRELATED_FIELDS = frozenset(
    {
        "nemesis",
        "time_limit",
        "concurrency",
        "rate",
        "pinned_clients",
        "route",
        "burst_on_role_change",
        "driver_options",
    }
)


def _select_variant(workload: Workload, system: System) -> Workload:
    if isinstance(system, ExternalSystem):
        return workload.for_system(system.supports, system.client_settings.value_operations)
    return workload.for_system(system.supports)


class ResolvedPlan:
    """A plan with its system and workload. Problems are collected in `errors`, not raised.

    Args:
        plan: The plan.
        imports_plugins: Whether to import and construct `module:factory` components. That executes
            code which the plan names. Without it, these components are not validated.
        history: A saved run of the plan, if the plan is resolved to check that run again.
        system_only: Whether to ignore the workload.

    Attributes:
        errors: The problems, with paths in the effective system; see `path_in_plan`.
        valid_system: The system, or None if it is invalid or may not be imported.
        valid_workload: The same for the workload, in its variant for the system.
        unbound_system: The system, even if the workload does not fit its services.
        spec: What `valid_system` was constructed from.
        nodes: The nodes that clients send requests to.
        workload_builder: What constructed the workload.
    """

    spec: SystemSpec

    def __init__(
        self,
        plan: Plan,
        *,
        imports_plugins: bool = True,
        history: History | None = None,
        system_only: bool = False,
    ) -> None:
        self.plan = plan
        self.imports_plugins = imports_plugins
        self.errors: list[OptionError] = []
        self.valid_system: System | None = None
        self.valid_workload: Workload | None = None
        self.nodes: tuple[NodeId, ...] = ()
        self.workload_builder = create_workload_builder(
            plan, imports_plugins=imports_plugins, history=history
        )
        self._resolve_variant = partial(
            ResolvedPlan,
            imports_plugins=imports_plugins,
            history=history,
            system_only=system_only,
        )
        # The plan without the parts that keep its system from being built.
        self._buildable_plan = plan
        self._effective = effective_system(plan)
        self.traits = systems.get_system_traits(self._effective.name)
        self.unbound_system = self._build_system() if system_only else self._resolve()
        if self.unbound_system:
            self._apply_workload_defaults()
        elif history is not None and self.valid_workload:
            self.valid_workload = infer_defaults(plan, history, self.valid_workload, self.nodes)
        if self.valid_system and self.valid_workload:
            self.valid_workload = _select_variant(self.valid_workload, self.valid_system)
        if self.valid_system and (plan.fuzz.tolerated_faults or plan.fuzz.excluded_faults):
            self.valid_system.capabilities = add_plan_faults(self.valid_system, plan.fuzz)

    def with_changes(self, **changes: Any) -> ResolvedPlan:
        """Resolve a variant of the plan, to inspect or validate it.

        If the changes allow it, the variant shares the system and the workload. They have state,
        so only one of the two plans may be run.
        """
        plan = replace(self.plan, **changes)
        if not changes.keys() <= _UNRELATED_FIELDS:
            return self._resolve_variant(plan)
        variant = copy(self)
        variant.plan = plan
        return variant

    @property
    def system(self) -> System:
        """The system. If it is invalid, OptionErrors is raised."""
        if self.valid_system is None:
            raise OptionErrors(self.errors)
        return self.valid_system

    @property
    def workload(self) -> Workload:
        """The workload. If it is invalid, OptionErrors is raised."""
        if self.valid_workload is None:
            raise OptionErrors(self.errors)
        return self.valid_workload

    @property
    def driver(self) -> DriverKind:
        """The driver that runs the plan."""
        return select_driver(self.plan.driver, self.system)

    @property
    def services(self) -> Mapping[str, Sequence[NodeId]] | None:
        """The nodes of each service.

        An invalid system has placeholders, to validate faults, or None if its services are unknown.
        """
        if self.unbound_system:
            return self.unbound_system.services
        names = self.traits.list_declared_services(self._effective.options)
        return None if names is None else {name: [f"{name}1"] for name in names}

    def may_build(self, name: str) -> bool:
        """Return whether the named component is built in, or importing user code is allowed."""
        return self.imports_plugins or not is_import_path(name)

    def _resolve(self) -> System | None:
        if self.traits.has_services:
            return self._build_services()
        self.nodes = node_names(self.plan.nodes, first=self.traits.first_node_number)
        self.valid_workload = self.workload_builder.build_workload(self.nodes, self.errors)
        system = self._build_system()
        if system and tuple(system.nodes) != self.nodes:  # The system names its own nodes.
            self.nodes = tuple(system.nodes)
            if self.valid_workload:
                self.valid_workload = self.workload_builder.build_workload(self.nodes, self.errors)
        return system

    def _build_services(self) -> System | None:
        """Construct a system that consists of several services, and then its workload.

        The workload comes second because it depends on the services' nodes. Return the system, or
        None if the system is invalid. An invalid workload does not affect the result.
        """
        services = self._create_system(components.create_system, None)
        if services:
            self.valid_system = try_build(
                self.errors, ("workload",), self.workload_builder.assign_clients, services
            )
        self.nodes = self.valid_system.nodes if self.valid_system else node_names(self.plan.nodes)
        self.valid_workload = self.workload_builder.build_workload(self.nodes, self.errors)
        if self.valid_system and self.valid_workload and self.valid_workload.system_options:
            self._build_system()
        return services

    def _build_system(self) -> System | None:
        """Construct, store and return the plan's system.

        Return None if it is invalid, or is user code that may not be imported.
        """
        if self.may_build(self.plan.system.name):
            self.valid_system = self._create_system(
                self.workload_builder.build_system, self.valid_workload
            )
        return self.valid_system

    def _create_system(self, build: _SystemBuilder, workload: Workload | None) -> System | None:
        """Construct the plan's system by calling `build`, and record any errors.

        Return None if the system cannot be built. Each error is recorded under the plan key that
        caused it.

        If the `bug` option or a workload option caused the error, the system is built again without
        that option. The rest of the plan can then still be validated.
        """
        plan = self._buildable_plan
        errors: Sequence[OptionError]
        try:
            self.spec = components.system_spec(plan, workload, self._effective)
            return build(self.spec)
        except OptionErrors as invalid:
            errors = invalid.errors
        except WeaklinkError as failure:
            errors = [OptionError((), str(failure))]

        system_options = self._effective.options
        forwarded = (
            workload.system_options.keys() - system_options.keys() if workload else set[str]()
        )
        buildable = plan
        buildable_workload = workload
        unexplained = []
        for error in errors:
            key = error.path[0] if error.path else None
            if key in forwarded:
                self.errors.append(_relocate_forwarded_error(plan, error))
                buildable_workload = None
            elif key == "bug" and "bug" in plan.system.options:
                self.errors += error.with_path_prefix("system").errors
                buildable = replace(buildable, system=without_bug(buildable.system))
            else:
                unexplained.append(error)
        if not unexplained:
            self._buildable_plan = buildable
            self._effective = effective_system(buildable)
            return self._create_system(build, buildable_workload)
        self.errors += OptionErrors(unexplained).with_path_prefix("system").errors
        return None

    def _apply_workload_defaults(self) -> None:
        """Rebuild the workload with the defaults that depend on the system."""
        if self.valid_system and self.valid_workload:
            self.valid_workload = apply_defaults(
                self.plan, self.valid_system, self.valid_workload, self.nodes
            )
            if is_import_path(self.plan.system.name):  # A later check cannot ask the system.
                self.plan = record_promises(self.plan, self.valid_system)


def _relocate_forwarded_error(plan: Plan, error: OptionError) -> OptionError:
    """Return `error` with its location moved to the plan's `workload` section.

    A workload can pass options on to the system. If the system rejects such an option, the user
    must fix the workload, so the error should point there.
    """
    key = error.path[0]
    system = plan.system.name
    path = ("workload", *error.path) if key in plan.workload.options else ("workload",)
    if error.code is OptionCode.UNKNOWN_KEY:
        message = f"the system {system!r} does not support `{key}`"
        return OptionError(path, message, OptionCode.UNSUPPORTED)
    return OptionError(path, f"`{key}` of the system {system!r}: {error.message}", error.code)
