"""The order in which services start."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionPath,
    dump_options,
    raise_errors,
)
from weaklink.harness.clients.request_rendering import pair_with_paths
from weaklink.systems.programs.auxiliary import AuxiliaryService
from weaklink.systems.programs.service_options import (
    DatabaseService,
    OneshotRequest,
    ProgramService,
)

ServiceOptions = ProgramService | DatabaseService | OneshotRequest | AuxiliaryService


def unknown_service_error(path: OptionPath, name: str, known: Collection[str]) -> OptionError:
    message = f"there is no service {name!r}: {suggest_spelling(name, list(known))}"
    return OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _referenced_services(service: ServiceOptions, names: Collection[str]) -> list[str]:
    """Return those of `names` that appear in the placeholders or the `lists` of `service`."""
    if isinstance(service, AuxiliaryService):
        return []
    spec = {**dump_options(service), "depends_on": None, "logs": None}
    referenced = set(
        re.findall(r"\{([a-z]\w*?)\d*(?:_host|_port|_user|_password|_name)?\}", str(spec))
    )
    if isinstance(service, ProgramService):
        referenced |= {entry.of.replace("-", "_") for entry in service.lists.values()}
    return sorted(name for name in names if name.replace("-", "_") in referenced)


def _depends_transitively(
    dependencies: Mapping[str, Sequence[str]], name: str, target: str
) -> bool:
    """Return whether the service `name` depends on `target`, directly or indirectly."""
    visited: set[str] = set()
    frontier = {name}
    while frontier - visited:
        visited |= frontier
        frontier = {other for service in frontier for other in dependencies.get(service, ())}
    return target in visited


def _declared_dependencies(
    path: OptionPath, service: ServiceOptions
) -> list[tuple[OptionPath, str]]:
    """Return `(option path, service name)` for each entry in a service's `depends_on`."""
    if isinstance(service, AuxiliaryService):
        return []
    if isinstance(service.depends_on, dict):
        return [((*path, name), name) for name in service.depends_on]
    return [] if service.depends_on is None else pair_with_paths(path, service.depends_on)


def find_start_order(services: Mapping[str, ServiceOptions]) -> list[list[str]]:
    """Return the services in groups, each of which depends only on earlier groups.

    A service also depends on those that its placeholders name, unless that would form a cycle.
    """
    dependencies = {
        name: [other for _, other in _declared_dependencies((), spec)]
        for name, spec in services.items()
    }
    raise_errors(
        unknown_service_error(path, other, services)
        for name, spec in services.items()
        for path, other in _declared_dependencies(("services", name, "depends_on"), spec)
        if other not in services
    )

    for name, service in services.items():
        for other in _referenced_services(service, services.keys() - {name}):
            if not _depends_transitively(dependencies, other, name):
                dependencies[name].append(other)

    sorter = TopologicalSorter(dependencies)
    try:
        sorter.prepare()
    except CycleError as error:
        cycle = error.args[1][::-1]
        message = f"the dependencies form a cycle: {' -> '.join(cycle)}"
        path = ("services", cycle[0], "depends_on")
        raise OptionError(path, message, OptionCode.CONFLICT) from None

    groups = []
    while sorter.is_active():
        ready = sorter.get_ready()
        groups.append([name for name in dependencies if name in ready])
        sorter.done(*ready)
    return groups
