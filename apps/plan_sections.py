"""The keys that this package adds to plans, and what they say about a plan.

Every plan is parsed with these sections, so this module imports the rest of the package lazily.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar

from msgspec import DecodeError, Meta, Struct, json
from msgspec.structs import replace

from weaklink import systems
from weaklink.harness.base.options import (
    Duration,
    OneOrMany,
    OptionCode,
    OptionError,
    Options,
    ScalarType,
    dump_options,
)
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, is_import_path, short_name
from weaklink.harness.plan.kind import PlanKind
from weaklink.harness.plan.schema import (
    DEFAULT_NODES,
    NO_WORKLOAD,
    DisabledCheck,
    Plan,
    PlanSection,
)
from weaklink.harness.plan.yaml_source import PlanNode
from weaklink.nemesis.catalog import HTTP, STEP

if TYPE_CHECKING:
    from weaklink.apps.sweep.session_spec import SessionSpec
else:  # The annotations of a section are evaluated for every plan, and few have a session.
    SessionSpec = Struct

COMPOSE = "compose"  # The system of a plan that names a Compose file.
OPERATIONS = "operations"  # The workload of a plan that defines its own operations.
COMMAND = "command"  # The workload of a plan whose requests come from a command.

# A plan with its own operations or properties, or with faults at steps.
APPLICATION_KIND = PlanKind(
    workload_builder="weaklink.apps.services.building.workload_builder:ApplicationWorkloadBuilder",
    run_assembler="weaklink.apps.services.building.assembler:ApplicationAssembler",
    smoke_checker="weaklink.apps.services.building.smoke:ApplicationSmokeChecker",
    report_extension="weaklink.apps.services.report.extension:ApplicationReportExtension",
    fuzz_support="weaklink.apps.services.fuzzing:ApplicationFuzzSupport",
)
# One run of a sweep.
SWEEP_SESSION_KIND = PlanKind(
    workload_builder=APPLICATION_KIND.workload_builder,
    run_assembler="weaklink.apps.sweep.assembler:SessionAssembler",
    smoke_checker=APPLICATION_KIND.smoke_checker,
    report_extension="weaklink.apps.sweep.report.extension:SessionReportExtension",
)
# Programs or databases that a test has started with `weaklink.start`.
STARTED_SERVICES_KIND = PlanKind(
    cluster="weaklink.apps.cluster.client:ServiceCluster",
    cluster_session="weaklink.apps.cluster.session:ApplicationSession",
)

_REQUEST = "(get|put|post|patch|delete|json|form|text|headers|value_path|capture|sql|redis|run)"
_REQUEST_FIELD = re.compile(
    rf"\.workload\.(login|operations\.[^.]+)(\.\d+)?\.({_REQUEST}|expect)\b"
    r"|\.workload\.(headers|command|environment)\."
    rf"|\.properties\.\d+\.(always|eventually)(\.\d+)?\.{_REQUEST}\b"
)
# Fields of properties and workloads that are needed to check a saved run again.
_NEEDED_TO_CHECK = re.compile(
    r"\.properties\.\d+\.(name|python)$"
    r"|\.properties\.\d+\.(always|eventually)(\.\d+)?"
    r"\.(expect(\..+)?|occurs|within|every|service)$"
    r"|\.workload(?!\.(operations|login|headers|command|environment)\.)"
    r"|\.workload\.(login|operations\.[^.]+)(\.\d+)?\.(weight|service)$"
)


class ApplicationSection(PlanSection):
    """The properties of an application, and the rules for workloads that the user defines.

    Attributes:
        properties: Named queries with expected results.
        settle: How long properties must keep holding after the workload, unless they set their own
            `settle`. With faults, the default is 2 minutes in simulation, and 2 s in a live run.
        python_path: A directory with the modules of a Python workload and Python properties. By
            default, they are next to the plan or in the current directory.
    """

    IMPLIED_WORKLOADS: ClassVar[Mapping[str, str]] = {"operations": OPERATIONS, "command": COMMAND}

    properties: tuple[Mapping[str, Any], ...] = ()
    settle: Duration | None = None
    python_path: str = ""

    def complete(self, plan: Plan, tree: PlanNode) -> Plan:
        if COMMAND in plan.workload.options and not tree.child("driver"):
            plan = replace(plan, driver=DriverMode.LIVE)  # A command cannot be simulated.
        if plan.path and not self.python_path:
            python_path = _find_python_path(plan, plan.path.parent)
            plan = plan.with_section(ApplicationSection, python_path=python_path)
        return plan

    def check(self, plan: Plan, tree: PlanNode) -> Iterator[OptionError]:
        # Containers cannot be simulated either, and have their own error.
        if has_command(plan) and plan.driver.is_simulated and plan.system.name != COMPOSE:
            message = "a command cannot be simulated: use `driver: live`, which is its default"
            yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)

    def is_template(self, field: str) -> bool:
        return _REQUEST_FIELD.match(field) is not None

    def may_hold_secret(self, plan: Plan, field: str) -> bool:
        if _NEEDED_TO_CHECK.match(field):
            return False
        if field.startswith(".workload."):
            return plan.workload.name in (OPERATIONS, COMMAND)
        return field.startswith(".properties.")

    def dump(self, *, compact: bool) -> dict[str, Any]:
        return dump_options(self) if compact else {"properties": [], **dump_options(self)}

    def list_check_keys(self) -> Mapping[str, type[Options]]:
        from weaklink.apps.services.properties.syntax import PropertyOptions

        return {"properties": PropertyOptions}

    def find_kind(self, plan: Plan) -> PlanKind | None:
        if plan.workload.name == NO_WORKLOAD:
            return None if plan.system.name in systems.REGISTRY else STARTED_SERVICES_KIND
        has_own_keys = self.settle is not None or defines_operations_or_properties(plan)
        if has_own_keys or has_scenario(plan) or tracks_steps(plan):
            return APPLICATION_KIND
        return None

    def needs_services(self, plan: Plan) -> bool:
        return bool(self.properties) or has_scenario(plan)

    def has_opaque_operations(self, plan: Plan) -> bool:
        return has_custom_operations(plan)

    def check_external_system(self, plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
        if not (_has_stubs(system) or tracks_steps(plan) or _has_http_faults(plan)):
            return
        from weaklink.apps.cluster.validation import check_http_faults, check_steps, check_stubs

        yield from check_stubs(plan, system)
        if tracks_steps(plan):
            yield from check_steps(plan, system)
        yield from check_http_faults(plan, system)

    def require_libraries(self, plan: Plan, system: System) -> None:
        if plan.system.name == COMPOSE:
            from weaklink.apps.requirements import require_compose_extra

            require_compose_extra()
        elif self.find_kind(plan) or _has_http_faults(plan) or _has_stubs(system):
            from weaklink.apps.requirements import require_apps_extra

            require_apps_extra(f"plan {plan.name!r}")

    def reads_environment(self, plan: Plan) -> bool:
        return has_python_code(plan)

    def list_checks(self) -> list[str]:
        return [str(entry["name"]) for entry in self.properties if "name" in entry]

    def find_disabled_checks(self, plan: Plan) -> Iterator[DisabledCheck]:
        if plan.workload.name == OPERATIONS:
            yield from _find_optional_operations(plan.workload.options)
        yield from _find_property_settings(self)


class ComposeSection(PlanSection):
    """The rules for a plan whose system is a Compose file."""

    IMPLIED_SYSTEMS: ClassVar[Mapping[str, str]] = {"compose": COMPOSE}

    def complete(self, plan: Plan, tree: PlanNode) -> Plan:
        if COMPOSE in plan.system.options and not tree.child("driver"):
            return replace(plan, driver=DriverMode.LIVE)  # Containers cannot be simulated.
        return plan

    def check(self, plan: Plan, tree: PlanNode) -> Iterator[OptionError]:
        if plan.system.name != COMPOSE:
            return
        if plan.nodes != DEFAULT_NODES:
            message = "does not apply to a Compose file; set `replicas` in the system's `services`"
            yield OptionError(("nodes",), message, OptionCode.CONFLICT)
        concurrency = tree.child("concurrency")
        if concurrency and re.fullmatch(r"\d+n", str(concurrency.value)):
            message = "a number per node does not apply to a Compose file; give the total number"
            yield OptionError(("concurrency",), message, OptionCode.CONFLICT)


class ObserveOptions(Options):
    """Which data a sweep compares.

    Attributes:
        redis: Patterns of the Redis keys to compare, such as `cart:*`.
        ignore: Glob patterns of what not to compare: `table`, `service.table`, `table.column`, or
            the route of a stub.
    """

    redis: OneOrMany[Annotated[str, Meta(min_length=1)]] = ()
    ignore: OneOrMany[Annotated[str, Meta(min_length=1)]] = ()


def decode_session(text: str) -> SessionSpec | None:
    """Read the `sweep_session` of a plan file. Raise ValueError if it is malformed."""
    from weaklink.apps.sweep import session_spec

    try:
        return json.decode(text, type=session_spec.SessionSpec) if text else None
    except DecodeError as error:
        raise ValueError(f"{error}; run `weaklink sweep` again to write this plan") from None


def encode_session(session: SessionSpec | None) -> str:
    """Write the `sweep_session` of a plan file. As YAML, it would be slow to write and to read."""
    return json.encode(session).decode() if session else ""


_SavedSession = Annotated[
    SessionSpec | None, ScalarType("JSON text", {"type": "string"}, decode_session, encode_session)
]


class SweepSection(PlanSection):
    """What a sweep observes, and the work that it has assigned to a run.

    Attributes:
        observe: Which data a sweep compares.
        record_steps: Whether the history records the requests between services. A `step` fault
            implies it.
        sweep_session: The references and cases of one cluster of a sweep, in JSON. `weaklink sweep`
            writes this key.
    """

    GENERATED_KEYS = ("sweep_session",)

    observe: ObserveOptions = ObserveOptions()
    record_steps: bool = False
    sweep_session: _SavedSession = None

    def dump(self, *, compact: bool) -> dict[str, Any]:
        return dump_options(self) if compact else {"observe": {}, **dump_options(self)}

    def find_kind(self, plan: Plan) -> PlanKind | None:
        return SWEEP_SESSION_KIND if self.sweep_session else None


def get_session(plan: Plan) -> SessionSpec | None:
    """Return the work that a sweep has assigned to this run, if any."""
    return plan.get_section(SweepSection).sweep_session


def tracks_steps(plan: Plan) -> bool:
    """Return whether the driver must observe the requests between services."""
    has_step_faults = any(fault.name == STEP.name for fault in plan.nemesis)
    return has_step_faults or plan.get_section(SweepSection).record_steps


def is_user_class(name: str) -> bool:
    """Return whether a workload's name refers to a `User` class, rather than to a factory.

    A plan is validated without importing its code, so the capital letter decides.

    >>> is_user_class("shop_test:Shopper"), is_user_class("my_tests:build_workload")
    (True, False)
    """
    return is_import_path(name) and short_name(name)[0].isupper()


def has_user_class(plan: Plan) -> bool:
    """Return whether the workload is a Python class."""
    return is_user_class(plan.workload.name)


def has_custom_operations(plan: Plan) -> bool:
    """Return whether the user defines the operations, in YAML or in Python."""
    return plan.workload.name == OPERATIONS or has_user_class(plan)


def has_command(plan: Plan) -> bool:
    """Return whether the requests come from a command, which only a sweep can execute."""
    return plan.workload.name == COMMAND


def has_scenario(plan: Plan) -> bool:
    """Return whether a sweep can inject faults into single requests of the workload."""
    return has_command(plan) or has_custom_operations(plan)


def has_python_code(plan: Plan) -> bool:
    """Return whether the workload or a property is written in Python."""
    return has_user_class(plan) or bool(find_python_properties(plan))


def defines_operations_or_properties(plan: Plan) -> bool:
    """Return whether the user wrote operations or properties, in YAML or in Python."""
    has_properties = bool(plan.get_section(ApplicationSection).properties)
    return has_properties or OPERATIONS in plan.workload.options or has_user_class(plan)


def find_python_properties(plan: Plan) -> dict[int, str]:
    """Return the "module:function" of each entry of `properties` that has one, by its index."""
    entries = plan.get_section(ApplicationSection).properties
    references = (str(entry.get("python")) for entry in entries)
    return {index: name for index, name in enumerate(references) if is_import_path(name)}


def _has_http_faults(plan: Plan) -> bool:
    return any(fault.name == HTTP.name for fault in plan.nemesis)


def _has_stubs(system: System) -> bool:
    if not isinstance(system, ExternalSystem):
        return False
    from weaklink.harness.clients.services import MultiServiceSystem

    return isinstance(system, MultiServiceSystem) and bool(system.auxiliaries)


def _find_python_path(plan: Plan, directory: Path) -> str:
    """Return the plan's `directory` if its Python code is there, so that a saved plan finds it."""
    references = list(find_python_properties(plan).values())
    if has_user_class(plan):
        references.append(plan.workload.name)
    packages = {re.split("[.:]", reference)[0] for reference in references}
    if not any(
        (directory / f"{name}.py").is_file() or (directory / name).is_dir() for name in packages
    ):
        return ""
    real = directory.resolve()
    cwd = Path.cwd()
    if real == cwd:
        return ""
    return str(real.relative_to(cwd) if real.is_relative_to(cwd) else real)


def _find_optional_operations(options: Mapping[str, Any]) -> Iterator[DisabledCheck]:
    for name, operation in _as_mapping(options.get("operations")).items():
        path = f"workload.operations.{name}"
        if isinstance(operation, list) and operation:  # The first request has the options.
            operation = operation[0]
            path += ".0"
        if _as_mapping(operation).get("min_ok_ops") == 0:
            setting = f"{path}.min_ok_ops"
            yield DisabledCheck("", setting, f"minimum of successful `{name}` operations")


def _find_property_settings(section: ApplicationSection) -> Iterator[DisabledCheck]:
    """Yield the parts of property checks that options such as `ignore_others` disable."""
    if section.settle == 0:
        yield DisabledCheck("", "settle", "the settling period")
    for index, entry in enumerate(section.properties):
        for timing in ("always", "eventually"):
            name = str(entry.get("name"))
            query = entry.get(timing)
            path = f"properties.{index}.{timing}"
            if isinstance(query, list) and query:
                path = f"{path}.{len(query) - 1}"
                query = query[-1]
            query = _as_mapping(query)
            if query.get("ignore_others"):
                part = "detection of rejected and invented values"
                yield DisabledCheck(name, f"{path}.ignore_others", part)
            if query.get("distinct"):
                yield DisabledCheck(name, f"{path}.distinct", "counting of repeated values")
            if query.get("settle") in (0, "0", "0s", "0ms"):
                yield DisabledCheck(name, f"{path}.settle", "the settling period")


def _as_mapping(value: Any) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}
