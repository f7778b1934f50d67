"""Construct a plan's workload, and connect it to the system."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, TypeVar

from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.options import OptionError, OptionErrors, OptionPath
from weaklink.harness.build import components
from weaklink.harness.build.system_config import effective_traits
from weaklink.harness.clients.read_ops import READ_OPS
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, is_import_path, node_names
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.kind import load_class
from weaklink.harness.plan.schema import Plan

T = TypeVar("T")


class DeclaredCheck(NamedTuple):
    """A check that the user has named. `owner` describes it in an error, and `path` locates it."""

    path: OptionPath
    name: str
    owner: str


class WorkloadBuilder:
    """Builds a workload whose operations the system's own clients perform.

    A `PlanKind` that has its own clients or checks names a subclass.

    Args:
        plan: The plan.
        imports_plugins: Whether the code that the plan names may be imported.
        history: A saved run of the plan, which may record what that code declares.
    """

    def __init__(
        self, plan: Plan, *, imports_plugins: bool = True, history: History | None = None
    ) -> None:
        self._plan = plan
        self._imports_plugins = imports_plugins

    def build_system(self, spec: SystemSpec) -> System:
        """Construct a system for this workload, or raise OptionErrors."""
        return self.assign_clients(components.create_system(spec))

    def assign_clients(self, system: System) -> System:
        """Select the service that the clients use, and return `system`. Raise OptionErrors."""
        components.assign_clients(system, self._plan.workload.options)
        if isinstance(system, ExternalSystem):
            system.service_of(system.nodes[0]).adapt_to_workload(self._plan.workload.name)
        return system

    def build_workload(self, nodes: Sequence[NodeId], errors: list[OptionError]) -> Workload | None:
        """Return the workload, or None if it may not be imported or has added to `errors`."""
        plan = self._plan
        if is_import_path(plan.workload.name) and not self._imports_plugins:
            return None
        return try_build(errors, ("workload",), components.create_workload, plan, nodes)

    def build_checks(
        self, system: System | None, errors: list[OptionError]
    ) -> Sequence[DeclaredCheck]:
        """Validate and return the user's other checks. `errors` is updated in place."""
        return ()

    def list_automatic_checks(self) -> Sequence[str]:
        """Return the names of the checks that every workload of this kind gets."""
        return ()

    def select_reads(self, names: Sequence[str]) -> frozenset[str]:
        """Return the read-only operations, given the names of all operations of the workload."""
        return READ_OPS.intersection(names)

    def describe_clients(self) -> str:
        """Return a sentence for `validate --explain`, if `rate` and `concurrency` do not apply."""
        return ""

    def check_runnable(self) -> Sequence[OptionError]:
        """Return the reasons why the plan, although valid, cannot be run as it is."""
        return ()


def create_workload_builder(
    plan: Plan, *, imports_plugins: bool = True, history: History | None = None
) -> WorkloadBuilder:
    """Return the builder for the plan's kind. The arguments are those of `WorkloadBuilder`."""
    builder_class = load_class(plan.kind.workload_builder, WorkloadBuilder)
    return builder_class(plan, imports_plugins=imports_plugins, history=history)


def build_plan_system(plan: Plan) -> System:
    """Construct only the system of a plan, or raise OptionErrors."""
    return create_workload_builder(plan).build_system(components.system_spec(plan))


def build_plan_workload(plan: Plan) -> Workload:
    """Construct only the workload of a plan, or raise OptionErrors."""
    traits = effective_traits(plan)
    if traits.has_services:
        nodes = build_plan_system(plan).nodes
    else:
        nodes = node_names(plan.nodes, first=traits.first_node_number)
    errors: list[OptionError] = []
    workload = create_workload_builder(plan).build_workload(nodes, errors)
    if workload is None:
        raise OptionErrors(errors)
    return workload


def try_build(
    errors: list[OptionError], path: OptionPath, build: Callable[..., T], *args: Any
) -> T | None:
    """Return `build(*args)`, or add its problems to `errors` under `path` and return None."""
    try:
        return build(*args)
    except OptionErrors as error:
        errors += error.with_path_prefix(*path).errors
    except WeaklinkError as error:
        errors.append(OptionError(path, str(error)))
    return None
