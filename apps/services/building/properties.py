"""Parse and validate a plan's properties, and those of its Python code."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from weaklink.apps.intercept.lasting_faults import has_lasting_faults
from weaklink.apps.plan_sections import ApplicationSection, get_session, has_python_code
from weaklink.apps.services.building.python_code import import_python_code
from weaklink.apps.services.op_templates import (
    OperationTemplate,
    has_login,
    parse_custom_operations,
    parse_login,
)
from weaklink.apps.services.properties.language_limits import add_python_hint, reject_expressions
from weaklink.apps.services.properties.python_declarations import PythonDeclarations
from weaklink.apps.services.properties.syntax import Property, QueryProperty, parse_properties
from weaklink.apps.services.properties.timing import max_polling_time
from weaklink.apps.services.properties.watch_periods import apply_default_periods
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    collect_errors,
    raise_errors,
)
from weaklink.harness.build.workload_builder import try_build
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan


def build_properties(
    plan: Plan, system: System | None, python: PythonDeclarations, errors: list[OptionError]
) -> list[Property]:
    """Return the plan's YAML and Python properties. `system` is None if it is invalid.

    `errors` has the problems that were found in the plan so far, and is updated in place.
    """
    by_name = {prop.name: prop for prop in _parse_yaml_properties(plan, system, errors)}
    by_name |= {prop.name: prop for prop in python.properties}
    errors[:] = map(add_python_hint, errors)
    return list(by_name.values())


def fill_in_periods(plan: Plan, declared: Sequence[Property]) -> list[Property]:
    """Return the properties with the default periods for the plan's driver and faults."""
    properties = [
        apply_default_periods(
            prop,
            plan.get_section(ApplicationSection).settle,
            is_simulated=plan.driver == DriverMode.SIM,
            has_faults=bool(plan.nemesis or get_session(plan)),
            has_lasting_faults=has_lasting_faults(plan),
        )
        for prop in declared
    ]
    if (
        session := get_session(plan)
    ) and not session.case:  # Such a run has already watched the idle system.
        return [replace(prop, settle=0) for prop in properties]
    return properties


def _parse_yaml_properties(
    plan: Plan, system: System | None, errors: list[OptionError]
) -> Sequence[Property]:
    operations = None
    login = None
    with suppress(OptionErrors):  # They are reported for the workload.
        operations = parse_custom_operations(plan.workload.options)
        login = parse_login(plan.workload.options)

    parse = partial(
        parse_properties,
        plan.get_section(ApplicationSection).properties,
        operations,
        has_login=has_login(plan.workload.options),
    )
    properties = try_build(errors, ("properties",), parse) or ()
    if system and operations is not None:
        try_build(errors, ("properties",), _check_queries, properties, operations, login, system)
    if operations:
        _check_expressions(plan, operations, errors)
    return properties


def _check_queries(
    properties: Sequence[Property],
    operations: Mapping[str, OperationTemplate],
    login: OperationTemplate | None,
    system: System,
) -> None:
    """Raise OptionErrors for the properties whose queries the system cannot answer."""
    errors: list[OptionError] = []
    for index, prop in enumerate(properties):
        if not isinstance(system, MultiServiceSystem):
            message = f"{system.name} cannot answer queries; only programs and databases can"
            errors.append(OptionError((index,), message, OptionCode.UNSUPPORTED))
        elif isinstance(prop, QueryProperty):
            from weaklink.apps.services.workload.queries import validate_query

            fields = operations[prop.for_each].fields if prop.for_each else ()
            with collect_errors(errors, index, prop.kind.value):
                validate_query(system, prop.query, fields, login)
    raise_errors(errors)


def _check_expressions(
    plan: Plan, operations: Mapping[str, OperationTemplate], errors: list[OptionError]
) -> None:
    """Add an error for each placeholder that tries to compute a value."""
    written = plan.workload.options["operations"]
    rejected = [
        *reject_expressions(("workload", "operations"), written, operations),
        *reject_expressions(
            ("properties",), list(plan.get_section(ApplicationSection).properties), operations
        ),
    ]
    paths = {error.path for error in rejected}  # Other errors there are only consequences.
    errors[:] = [error for error in errors if error.path not in paths] + rejected


def find_max_polling_time(plan: Plan) -> Nanos:
    """Return the longest time for which a live run may poll one of the plan's properties."""
    properties: list[Property] = []
    with suppress(OptionErrors):  # The run reports them.
        properties = parse_properties(
            plan.get_section(ApplicationSection).properties,
            None,
            has_login=has_login(plan.workload.options),
        )
        if has_python_code(plan):
            declarations, _ = import_python_code(plan)
            properties += declarations.properties
    return max(map(max_polling_time, properties), default=0)
