"""Construct the operations and the properties that a plan defines, in YAML or in Python."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from weaklink import systems
from weaklink.apps.plan_sections import (
    OPERATIONS,
    ApplicationSection,
    defines_operations_or_properties,
    get_session,
    has_command,
    has_custom_operations,
    has_python_code,
    has_scenario,
    has_user_class,
)
from weaklink.apps.services.building.properties import build_properties, fill_in_periods
from weaklink.apps.services.building.python_code import import_python_code
from weaklink.apps.services.checkers.evidence import DeclaredOperation
from weaklink.apps.services.op_templates import parse_custom_operations
from weaklink.apps.services.properties.python_declarations import (
    PythonDeclarations,
    find_declarations,
)
from weaklink.apps.services.properties.syntax import Property
from weaklink.apps.services.workload.assembly import ApplicationWorkload, select_client_service
from weaklink.apps.services.workload.generator import build_sampled_workload
from weaklink.apps.services.workload_options import CustomWorkloadOptions
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath, convert_options
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build.plan_builder import CheckablePlan
from weaklink.harness.build.system_config import effective_traits
from weaklink.harness.build.workload_builder import DeclaredCheck, WorkloadBuilder, try_build
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import System, is_import_path
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import Plan

if TYPE_CHECKING:
    from weaklink.apps.services.workload.users.runtime import UserCode


class ApplicationWorkloadBuilder(WorkloadBuilder):
    """Builds a workload that may have its own clients, and the properties that check it.

    Attributes:
        python: The operations and properties that the plan's Python code defines.
        properties: All valid properties after `build_checks`, without the default periods.
    """

    def __init__(
        self, plan: Plan, *, imports_plugins: bool = True, history: History | None = None
    ) -> None:
        super().__init__(plan, imports_plugins=imports_plugins, history=history)
        self.python = PythonDeclarations() if history is None else find_declarations(history)
        self.properties: Sequence[Property] = ()
        self._user_code: UserCode | None = None

    def assign_clients(self, system: System) -> System:
        if isinstance(system, MultiServiceSystem):
            workload = self._plan.workload
            select_client_service(system, {**workload.options, "name": workload.name})
        return system

    def build_workload(self, nodes: Sequence[NodeId], errors: list[OptionError]) -> Workload | None:
        plan = self._plan
        has_services = effective_traits(plan).has_services
        if not has_services and has_scenario(plan):
            if plan.system.name not in systems.REGISTRY and not is_import_path(plan.system.name):
                return None  # The name is unknown, which is reported when the system is built.
            subject = "a `User` class" if has_user_class(plan) else f"`{plan.workload.name}`"
            message = f"{subject} needs a system that is a program, a database or services"
            errors.append(OptionError(("workload",), message, OptionCode.UNSUPPORTED))
            return None

        if has_services and self._imports_plugins and has_python_code(plan):
            if imported := try_build(errors, (), import_python_code, plan):
                self.python, self._user_code = imported
        if has_user_class(plan):
            return try_build(errors, ("workload",), self._build_python_workload)
        return super().build_workload(nodes, errors)

    def _build_python_workload(self) -> Workload | None:
        """Construct the workload of the plan's `User` class, if its operations are known."""
        convert_options(CustomWorkloadOptions, self._plan.workload.options)
        templates = {operation.name: operation for operation in self.python.operations}
        if not templates:
            return None
        return build_sampled_workload(templates, random_stream(self._plan.seed, "workload"))

    def build_checks(
        self, system: System | None, errors: list[OptionError]
    ) -> Sequence[DeclaredCheck]:
        plan = self._plan
        if defines_operations_or_properties(plan) or self.python:
            self.properties = build_properties(plan, system, self.python, errors)

        entries = plan.get_section(ApplicationSection).properties
        listed_names = [entry.get("name") for entry in entries]
        checks = []
        for prop in self.properties:
            path: OptionPath = ("workload",)  # Its module defines the properties not listed.
            if prop.name in listed_names:
                path = ("properties", listed_names.index(prop.name), "name")
            checks.append(DeclaredCheck(path, prop.name, "a property"))
        return checks

    def list_automatic_checks(self) -> Sequence[str]:
        return ["operation-assertions"] if has_custom_operations(self._plan) else []

    def select_reads(self, names: Sequence[str]) -> frozenset[str]:
        operations = self.describe_operations(names)
        return frozenset(name for name, operation in operations.items() if operation.is_read)

    def describe_operations(self, names: Sequence[str]) -> dict[str, DeclaredOperation]:
        """Return what the plan says about each of the workload's operations, given their names."""
        workload = self._plan.workload
        if has_user_class(self._plan):
            return {
                operation.name: DeclaredOperation(
                    operation.min_ok_ops, operation.dependencies, operation.read_only
                )
                for operation in self.python.operations
            }
        if workload.name != OPERATIONS:
            reads = super().select_reads(names)
            return {name: DeclaredOperation(is_read=name in reads) for name in names}
        reads = find_custom_read_ops(workload.options["operations"])
        return {
            name: DeclaredOperation(
                template.min_ok_ops,
                template.dependencies,
                name in reads,
                template.expectation_count,
            )
            for name, template in parse_custom_operations(workload.options).items()
        }

    def describe_clients(self) -> str:
        if has_command(self._plan):
            return "A command sends the requests. Only `weaklink sweep` executes it."
        return ""

    def check_runnable(self) -> Sequence[OptionError]:
        plan = self._plan
        if not has_command(plan) or get_session(plan):
            return ()
        message = f"only a sweep executes a command: use `weaklink sweep {plan.path or 'PLAN'}`"
        return [OptionError(("workload",), message, OptionCode.UNSUPPORTED)]

    def build_clients(self, system: System) -> ApplicationWorkload | None:
        """Construct the clients and queries of a run, or return None without services."""
        if not isinstance(system, MultiServiceSystem):
            return None
        return ApplicationWorkload(system, self._plan.workload.options, self._user_code)


def get_declared_operations(built: CheckablePlan) -> dict[str, DeclaredOperation]:
    """Return what the plan of an application says about each of its operations."""
    assert isinstance(built.workload_builder, ApplicationWorkloadBuilder)
    return built.workload_builder.describe_operations(built.operation_names)


def list_properties(built: CheckablePlan) -> list[Property]:
    """Return the properties of any plan, with the default periods filled in."""
    if isinstance(built.workload_builder, ApplicationWorkloadBuilder):
        return fill_in_periods(built.plan, built.workload_builder.properties)
    return []


def get_python_declarations(built: CheckablePlan) -> PythonDeclarations:
    """Return what the Python code of any plan defines."""
    if isinstance(built.workload_builder, ApplicationWorkloadBuilder):
        return built.workload_builder.python
    return PythonDeclarations()


def find_custom_read_ops(operations: Mapping[str, Any]) -> frozenset[str]:
    """Return the names of a plan's custom operations that are read-only.

    >>> find_custom_read_ops({"order": {"post": "/orders"}, "look": {"get": "/orders"}})
    frozenset({'look'})
    """
    return frozenset(
        name
        for name, requests in operations.items()
        if all(
            "get" in request or str(request.get("sql")).lower().startswith("select")
            for request in (requests if isinstance(requests, list) else [requests])
        )
    )
