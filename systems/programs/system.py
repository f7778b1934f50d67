"""The system `services`: an application of several services, such as an API and a database.

Each service is a program (program.py) or a built-in database. Its nodes are named after it: api1,
api2. In every command, file and environment variable, `{db}` is the URL of the first node of the
service `db`, and `{db1}`, `{db2}` are the URLs of individual nodes. `{db_host}`, `{db_port}`,
`{db_user}`, `{db_password}` and `{db_name}` are the parts of `{db}`.

Clients are assigned to one service, whose nodes are the system's `nodes`. The nodes of all other
services are its `managers`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import fields

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    collect_errors,
    convert_value,
    raise_errors,
)
from weaklink.harness.base.plugins import import_object
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import node_names
from weaklink.nemesis.actions import COUNT_TARGETS, ROLE_TARGETS, TRIGGER_NODE
from weaklink.systems import EXTERNAL_SYSTEMS
from weaklink.systems.programs.auxiliary import AuxiliaryService
from weaklink.systems.programs.dependencies import ServiceOptions, find_start_order
from weaklink.systems.programs.group import ServiceGroup
from weaklink.systems.programs.placeholders import empty_placeholders
from weaklink.systems.programs.program import ProgramSystem
from weaklink.systems.programs.service_options import (
    AnyDatabaseService,
    DatabaseService,
    OneshotRequest,
    ProgramService,
    ServicesOptions,
)
from weaklink.systems.programs.service_references import check_service_references

# Names that are already used as placeholders or fault targets.
RESERVED_NAMES = frozenset(
    {"node", "number", "data", "address", "clients", "client", "members", "peers", "member", "peer",
     "each_peer", "each_member", "key", "value", "old", "new", "unique", *ROLE_TARGETS,
     *COUNT_TARGETS, TRIGGER_NODE}
)  # fmt: skip


class ServicesSystem(ServiceGroup):
    """An application of several services.

    Args:
        nodes: Ignored, because each service has its own number of `replicas`.
        options: The services.

    Raises:
        OptionErrors: With the errors of all services.
    """

    def __init__(self, nodes: int, options: ServicesOptions) -> None:
        services: dict[str, ServiceOptions] = {
            name: convert_value(AnyDatabaseService, {spec: None}) if isinstance(spec, str) else spec
            for name, spec in options.services.items()
        }
        for name, spec in services.items():
            if isinstance(spec, AuxiliaryService):
                services[name] = spec.adapt_to_callers(name, options)
        jobs = {
            name
            for name, spec in services.items()
            if isinstance(spec, ProgramService | OneshotRequest) and spec.oneshot
        }

        errors = list(_check_names(services, jobs))
        with collect_errors(errors):
            start_groups = find_start_order(services)
        with collect_errors(errors):
            adapters = _build_services(services, jobs)
        raise_errors(errors)

        requests = {
            name: spec for name, spec in services.items() if isinstance(spec, OneshotRequest)
        }
        timeout = max(options.timeout, *map(_find_custom_timeout, services.values()))
        super().__init__(adapters, start_groups, jobs, requests, timeout)


def _check_names(services: Collection[str], jobs: Collection[str]) -> Iterator[OptionError]:
    """Yield an error for each reserved service name, and one if all services are one-shot jobs."""
    for name in services:
        if name in RESERVED_NAMES:
            message = "this name is reserved for a placeholder or a fault target"
            yield OptionError(("services", name), message, OptionCode.CONFLICT)
    if len(jobs) == len(services):
        yield OptionError(("services",), "at least one service must not be `oneshot`")


def _find_custom_timeout(service: ServiceOptions) -> Nanos:
    """Return a service's `timeout`, or 0 if that is absent or the default."""
    options = service.database()[1] if isinstance(service, DatabaseService) else service
    timeout: Nanos = getattr(options, "timeout", 0)
    is_default = any(
        field.name == "timeout" and field.default == timeout for field in fields(options)
    )
    return 0 if is_default else timeout


def _build_services(
    services: Mapping[str, ServiceOptions], jobs: Collection[str]
) -> dict[str, ExternalSystem]:
    """Create the adapter of each service that has processes. Raises OptionErrors."""
    nodes = {
        name: node_names(1 if isinstance(service, AuxiliaryService) else service.replicas, name)
        for name, service in services.items()
        if not isinstance(service, OneshotRequest) and name not in jobs
    }
    other_names: list[str] = []
    for service in services.values():
        if isinstance(service, AuxiliaryService):
            other_names += service.placeholder_names
    placeholders = empty_placeholders(nodes, other_names)

    adapters: dict[str, ExternalSystem] = {}
    errors: list[OptionError] = []
    for name, service in services.items():
        if isinstance(service, ProgramService):
            with collect_errors(errors, "services", name):
                adapters[name] = ProgramSystem(
                    nodes.get(name, (name,)),
                    service,
                    placeholders,
                    service_name="" if name in jobs else name,
                )
        elif isinstance(service, AuxiliaryService):
            with collect_errors(errors, "services", name):
                adapters[name] = service.build_adapter(name)
        elif isinstance(service, DatabaseService):
            database, options = service.database()
            with collect_errors(errors, "services", name, database):
                adapter = import_object(EXTERNAL_SYSTEMS[database])(nodes[name], options)
                adapter.is_under_test = False
                adapters[name] = adapter
    raise_errors(errors)
    raise_errors(check_service_references(services, {name: adapters[name] for name in nodes}))
    return adapters
