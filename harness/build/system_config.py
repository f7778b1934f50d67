"""Derive the system that runs from the `system` that a plan describes.

The two differ in two ways. `logs` sections say how a run is checked, so they are not passed to the
system. A single program or database runs as one service if the plan `needs_services`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    OptionPath,
    convert_options,
)
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import (
    DEFAULT_SERVICE,
    PROGRAM,
    SERVICES,
    ComponentSpec,
    LogRules,
    Plan,
)
from weaklink.systems import EXTERNAL_SYSTEMS, SystemTraits, get_system_traits

REPLICAS = "replicas"  # The option of a service that sets its number of nodes.


def runs_as_service(plan: Plan) -> bool:
    """Return whether a plan's single program or database must be wrapped in `services`."""
    is_single = (
        plan.system.name in EXTERNAL_SYSTEMS
        and not get_system_traits(plan.system.name).has_services
    )
    return is_single and plan.needs_services


def effective_system(plan: Plan) -> ComponentSpec:
    """Return the name and options of the system that is actually constructed for a plan.

    Compared with the plan's `system`, `logs` sections are removed, and a single program or database
    may be wrapped in a `services` system.
    """
    name = plan.system.name
    options = plan.system.options
    for path, _ in _log_sections(plan.system):
        options = without_path(options, path)
    if not runs_as_service(plan):
        return ComponentSpec(name, options)
    service = {**(options if name == PROGRAM else {name: options}), REPLICAS: plan.nodes}
    return ComponentSpec(SERVICES, {"services": {DEFAULT_SERVICE: service}})


def effective_name(plan: Plan) -> str:
    """Return the name of the system that is actually constructed for a plan."""
    return SERVICES if runs_as_service(plan) else plan.system.name


def effective_traits(plan: Plan) -> SystemTraits:
    """Return the static traits of the system that is actually constructed for a plan."""
    return get_system_traits(effective_name(plan))


def path_in_plan(plan: Plan, path: OptionPath) -> OptionPath:
    """Convert an option's path in the constructed system to the path that the user wrote.

    The two differ if a single program or database was wrapped in a `services` system.
    """
    wrapper = ("system", "services", DEFAULT_SERVICE)
    if not runs_as_service(plan) or path[: len(wrapper)] != wrapper:
        return path
    inner = path[len(wrapper) :]
    if inner and inner[0] == plan.system.name:  # A database's options are below its name.
        inner = inner[1:]
    return ("nodes",) if inner == (REPLICAS,) else ("system", *inner)


def locate_errors(plan: Plan, errors: Iterable[OptionError]) -> list[OptionError]:
    """Return the errors with the paths that the user wrote."""
    return [
        OptionError(path_in_plan(plan, error.path), error.message, error.code) for error in errors
    ]


def log_rules(plan: Plan) -> LogRules:
    """Combine the plan's `logs` with those of its system and services.

    Raises:
        OptionErrors: If a section is invalid. The paths are relative to the system.
    """
    combined = plan.logs
    errors = list[OptionError]()
    for path, data in _log_sections(plan.system):
        try:
            rules = LogRules() if data is None else convert_options(LogRules, data)
        except OptionErrors as error:
            errors += error.with_path_prefix(*path).errors
        else:
            combined += LogRules(services={path[1]: rules}) if path[0] == "services" else rules
    if errors:
        raise OptionErrors(errors)
    return combined


def check_single_program(plan: Plan) -> Iterator[OptionError]:
    """Yield an error if a single program sets `replicas`, which the plan's `nodes` overrides."""
    if runs_as_service(plan) and plan.system.name == PROGRAM and REPLICAS in plan.system.options:
        message = "only a service has `replicas`; set `nodes` at the top level of the plan instead"
        yield OptionError(("system", REPLICAS), message, OptionCode.CONFLICT)


def check_log_services(plan: Plan, services: Collection[str]) -> Iterator[OptionError]:
    """Yield an error for each unknown service in the `logs` of a plan whose system is valid.

    `services` are the system's services. The plan's `services` may also name one-shot jobs.
    """
    sections: dict[OptionPath, Any] = {("logs",): plan.logs.services}
    for path, data in _log_sections(plan.system):
        sections["system", *path] = data.get("services") if isinstance(data, Mapping) else None
    for section_path, names in sections.items():
        if not isinstance(names, Mapping):
            continue
        for name in names:
            if name not in (*services, *plan.system.options.get("services", ())):
                message = f"there is no service {name!r}"
                yield OptionError(
                    (*section_path, "services", name), message, OptionCode.UNKNOWN_NAME
                )


def _log_sections(system: ComponentSpec) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield `(path, content)` for each `logs` section in a system's options and its services.

    A user-defined system has none.
    """
    if is_import_path(system.name):
        return
    holders: list[tuple[tuple[str, ...], Any]] = [((), system.options)]
    services = system.options.get("services")
    if isinstance(services, Mapping):
        holders += [(("services", name), service) for name, service in services.items()]
    for path, holder in holders:
        if isinstance(holder, Mapping) and "logs" in holder:
            yield (*path, "logs"), holder["logs"]


def without_path(options: Mapping[str, Any], path: Sequence[str]) -> Mapping[str, Any]:
    """Return a copy of nested options without the key at `path`."""
    first = path[0]
    rest = path[1:]
    if rest:
        return {**options, first: without_path(options[first], rest)}
    return {key: value for key, value in options.items() if key != first}
