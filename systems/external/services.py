"""Several services side by side, each of its own kind: an API, its workers, a database.

Each is a program with what that has elsewhere (program.py), or one of the databases that Weaklink
knows, by its name and options. Its nodes are called after it: api1, api2. In every command, file
and environment `{db}` is the URL of that service's first node, `{db1}`, `{db2}` are those of each;
`{db_host}`, `{db_port}`, `{db_user}` and `{db_password}` are its parts.

Clients come to one of the services, whose nodes are this system's `nodes`; those of all others are
its `managers`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Any, TypeVar
from urllib.parse import urlsplit

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, nearest
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionPath,
    collect_errors,
    convert_value,
    dump_options,
    raise_errors,
)
from weaklink.harness.base.plugins import own
from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    ExternalSystem,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    NodeSettings,
    ObservationCallback,
    SupportsStateDump,
    check_ready,
    fetch_role,
    fetch_state,
    node_url,
)
from weaklink.harness.contracts.nemesis import COUNTS, ROLES, TRIGGER_NODE, Role
from weaklink.harness.contracts.op_templates import OperationOptions, custom_operations
from weaklink.harness.contracts.requests import RequestKind, ServiceRequest
from weaklink.harness.contracts.system import check_node, everyone, node_names
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, invoke
from weaklink.harness.plan.renames import RENAMED_TARGETS
from weaklink.systems import DATABASES
from weaklink.systems.external.clients.outcome import HeardClient, Texts
from weaklink.systems.external.clients.template import READS, with_paths
from weaklink.systems.external.program import Program
from weaklink.systems.external.service_options import (
    AnyDatabaseService,
    DatabaseService,
    OneshotRequest,
    ProgramService,
    ServicesOptions,
)
from weaklink.systems.external.service_request import (
    ServiceClient,
    Target,
    check_request,
    send_query,
)
from weaklink.systems.external.sql import SqlDatabase

# Words that mean something else already, in commands or as targets of faults.
TAKEN = frozenset(
    {"node", "number", "data", "address", "clients", "client", "members", "peers", "member", "peer",
     "each_peer", "each_member", "key", "value", "old", "new", "unique", *ROLES, *COUNTS,
     TRIGGER_NODE, *RENAMED_TARGETS}
)  # fmt: skip
_DATABASE_PROTOCOLS = {
    **dict.fromkeys(("postgres", "patroni", "galera"), RequestKind.SQL),
    **dict.fromkeys(("redis", "valkey"), RequestKind.REDIS),
}
_SCHEME_PROTOCOLS = {
    **dict.fromkeys(("postgresql", "postgres", "mysql"), RequestKind.SQL),
    "http": RequestKind.HTTP,
    "redis": RequestKind.REDIS,
}
ServiceOptions = ProgramService | DatabaseService | OneshotRequest
Request = TypeVar("Request", bound=ServiceRequest)


class Services(ExternalSystem):
    """An application of several services.

    Args:
        nodes: Ignored, because each service has its own number of `replicas`.
        options: The services.

    Raises:
        OptionErrors: With the errors of all services.
    """

    def __init__(self, nodes: int, options: ServicesOptions) -> None:
        self._timeout = options.timeout
        services: dict[str, ServiceOptions] = {
            name: convert_value(AnyDatabaseService, {it: None}) if isinstance(it, str) else it
            for name, it in options.services.items()
        }
        self._jobs = {
            name
            for name, it in services.items()
            if not isinstance(it, DatabaseService) and it.oneshot
        }
        errors = [*_check_names(services, self._jobs)]
        with collect_errors(errors):
            self._order = _start_order(services)
        with collect_errors(errors):
            self._parts = _build_services(services, self._jobs)
        raise_errors(errors)
        self.services = {
            name: tuple(everyone(it)) for name, it in self._parts.items() if name not in self._jobs
        }
        self._of = {node: name for name, nodes in self.services.items() for node in nodes}

        self._setup_requests: dict[str, OneshotRequest] = {}
        for name, service in services.items():
            if isinstance(service, OneshotRequest):
                with collect_errors(errors, "services", name):
                    self._setup_requests[name] = self._resolve(service, ())
        raise_errors(errors)
        self.setup_tasks: Collection[str] = self._setup_requests.keys()

        parts = self._parts.values()
        self.roles = frozenset().union(*(part.roles for part in parts))
        host_services = tuple(s for part in parts for s in part.node_settings.host_services)
        self.node_settings = NodeSettings(share_localhost=True, host_services=host_services)
        self._texts = Texts()
        self._folders: dict[NodeId, tuple[str, Mapping[str, str]]] = {}  # with their environments
        self._requests: dict[str, OperationOptions] = {}
        self._assign_clients(self._default_client_service())

    def bind_workload(self, options: Mapping[str, Any], /) -> None:
        """Route the workload's custom operations, and assign the clients to its `service`."""
        errors: list[OptionError] = []
        service = options.get("service")
        if service and service not in [*self.services]:
            errors.append(_unknown_service(("service",), str(service), self.services))
        with collect_errors(errors):
            for name, template in custom_operations(options).items():
                with collect_errors(errors, "operations", name):
                    self._requests[name] = self._resolve(template.request, template.draws)
        raise_errors(errors)
        for part in self._parts.values() if self._requests else ():
            if isinstance(part, SqlDatabase):
                part.tables = ()  # The application owns the schema.
        self._assign_clients(service or self._default_client_service())

    def _default_client_service(self) -> str:
        for request in self._requests.values():
            if request.kind is not RequestKind.RUN:
                return request.service
        programs = [name for name in self.services if isinstance(self._parts[name], Program)]
        with_clients = [name for name in programs if self._parts[name].supports]
        return [*with_clients, *programs, *self.services][0]

    def _assign_clients(self, name: str) -> None:
        """Make a service's nodes the `nodes` of the system, and all other nodes its `managers`."""
        service = self._parts[name]
        self.name = name if len(self._parts) > 1 else service.name
        self.nodes = tuple(service.nodes)
        self.managers = tuple(node for node in self._of if node not in self.nodes)
        self.supports = frozenset(self._requests) or service.supports
        clients = service.client_settings
        if self._requests:
            clients = ClientSettings(read_operations=self.supports & READS)
        self.client_settings = replace(clients, library=None, timeout=self._timeout)
        self.capabilities = ExternalCapabilities(
            reads_anywhere=service.capabilities.reads_anywhere,
            supports_relays=True,
            supports_peer_aliases=True,
        )
        self._has_dumps = service.reports_state and (
            isinstance(service, Program) or not self._requests
        )

    def implements(self, protocol: type) -> bool:
        """Return whether a protocol is available; state dumps depend on the clients' service."""
        return self._has_dumps if protocol is SupportsStateDump else super().implements(protocol)

    def _resolve(self, request: Request, placeholders: Collection[str]) -> Request:
        """Validate a request, and return it with its `service` filled in.

        Args:
            request: The request as the plan has it.
            placeholders: The placeholders that it may use, besides those of the services.

        Raises:
            OptionErrors: With paths relative to the request.
        """
        errors = [*check_request(request, [*placeholders, *_placeholders(self.services)])]
        with collect_errors(errors):
            request = replace(request, service=self._route(request))
            if request.node:
                errors += check_node(
                    ("node",), request.node, self.services.get(request.service, self._of)
                )
        raise_errors(errors)
        return request

    def _route(self, request: ServiceRequest) -> str:
        """Return the service that receives a request, or "" for a command that names none."""
        kind, named = request.kind, request.service
        known = self._parts if kind is RequestKind.RUN else self.services
        if named and named not in known:
            raise _unknown_service(("service",), named, known)
        if kind is RequestKind.RUN:
            return named
        protocols = {name: self._protocols(name) for name in self.services}
        possible = [name for name in protocols if kind in protocols[name]]
        if named:
            if named not in possible:
                message = f"{named} does not accept {kind} requests"
                raise OptionError(("service",), message, OptionCode.UNSUPPORTED)
            return named
        candidates = [name for name in possible if len(protocols[name]) == 1] or possible
        if not candidates:
            raise OptionError((), f"no service accepts {kind} requests", OptionCode.UNSUPPORTED)
        if len(candidates) > 1:
            message = f"required, because {' and '.join(candidates)} accept {kind} requests"
            raise OptionError(("service",), message, OptionCode.MISSING_KEY)
        return candidates[0]

    def _protocols(self, name: str) -> Collection[RequestKind]:
        """Return the kinds of request that a service may accept: all, if its URL does not tell."""
        part = self._parts[name]
        if not isinstance(part, Program):
            return [_DATABASE_PROTOCOLS[part.name]] if part.name in _DATABASE_PROTOCOLS else []
        if not part.node_settings.ports:
            return []
        url = part.url(NodeAddress(part.nodes[0], "127.0.0.1", part.node_settings.ports))
        scheme = url.partition("://")[0]
        return [_SCHEME_PROTOCOLS[scheme]] if scheme in _SCHEME_PROTOCOLS else list(RequestKind)

    def service_of(self, node: NodeId) -> ExternalSystem:
        """The service that a node is of, or that is to run to its end."""
        return self._parts.get(self._of.get(node, node), self)

    def startup_stages(self) -> Sequence[Collection[NodeId]]:
        """The services in the order in which they depend on one another."""
        stages: list[list[NodeId]] = []
        for names in self._order:
            own = [self._parts[name].startup_stages() for name in names if name not in self._jobs]
            for place in range(max(map(len, own), default=1)):
                together = [
                    node for some in own for node in some[place : place + 1] for node in node
                ]
                stages.append(
                    [*together, *(name for name in names if name in self._jobs and not place)]
                )
        return stages

    def urls(self, addresses: NodeAddresses) -> dict[str, str]:
        """The words of all services, whose nodes are at these places."""
        words: dict[str, str] = {}
        for name, nodes in self.services.items():
            part = self._parts[name]
            there = {
                node: node_url(part, addresses[node]) for node in nodes if addresses[node].ports
            }
            words |= _words(name, nodes, there)
        return words

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Delegate to the node's service. A program also gets the other services' placeholders."""
        service = self.service_of(node.name)
        peers = {name: addresses[name] for name in everyone(service) if name in addresses}
        if isinstance(service, Program):
            service.set_service_placeholders(self.urls(addresses))
        launch = service.launch(node, peers, directory)
        self._folders[node.name] = directory, launch.environment
        return launch

    async def run_setup_task(self, deed: str, addresses: NodeAddresses) -> None:
        """Make the request that a plan wants made once. Raises InfrastructureError where it is
        refused."""
        call = self._setup_requests[deed]
        client = ServiceClient(
            {deed: call}, {deed: self.target(call, addresses)}, self.urls(addresses)
        )
        heard = HeardClient(client, frozenset(), self._texts)
        try:
            done = await heard.invoke(invoke(deed, {}))
        finally:
            await heard.close()
        if done.type != OK:
            raise InfrastructureError(
                str(done.error), code=ErrorCode.SETUP_REQUEST_FAILED, output=str(done.error)
            )

    async def ready(self, node: NodeAddress) -> bool:
        """Whether its service says so."""
        return await check_ready(self.service_of(node.name), node)

    async def role(self, node: NodeAddress) -> Role | None:
        """What its service says that it is. Each service that has roles is a group of its own,
        since it has its own leader."""
        role = await fetch_role(self.service_of(node.name), node)
        groups = [name for name in self.services if self._parts[name].roles]
        name = self._of[node.name]
        return role and replace(role, group=groups.index(name) if name in groups else len(groups))

    async def dump(self, node: NodeAddress) -> Any:
        """What it holds, of the service that clients turn to."""
        if not self._has_dumps or node.name not in self.nodes:
            return None
        return await fetch_state(self.service_of(node.name), node)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """A client of the service that clients turn to; one that makes calls in the plan's own
        words asks the same node of each service."""
        if not self._requests:
            own = {name: addresses[name] for name in everyone(self.service_of(node))}
            return await self.service_of(node).open_client(
                client_id, node, own, on_observation, pinned=pinned
            )
        place = self.nodes.index(node)
        targets = {f: self.target(call, addresses, place) for f, call in self._requests.items()}
        client = ServiceClient(self._requests, targets, self.urls(addresses))
        return HeardClient(client, self.client_settings.read_operations, self._texts)

    def validate_query(self, query: ServiceRequest, placeholders: Collection[str]) -> None:
        """Raise OptionErrors unless a service can answer the query."""
        self._resolve(query, placeholders)

    async def run_query(
        self, query: ServiceRequest, addresses: NodeAddresses, placeholders: Mapping[str, Any]
    ) -> Any:
        """Send a property's query to its service, and return the result."""
        target = self.target(replace(query, service=self._route(query)), addresses)
        return await send_query(query, target, {**self.urls(addresses), **placeholders})

    def target(self, call: ServiceRequest, places: NodeAddresses, place: int = 0) -> Target:
        """Where a call goes: to the first node of a database, which may be written to, and of
        others to the node at this place in the list."""
        if not call.service:
            return Target(next(iter(places.values())))
        part = self._parts[call.service]
        nodes = part.nodes if isinstance(part, Program) else part.nodes[:1]
        at = places[nodes[place % len(nodes)]]
        folder, environment = self._folders.get(at.name, ("", {}))
        return Target(at, node_url(part, at) if at.ports else "", folder, environment)


def _unknown_service(path: OptionPath, name: str, known: Collection[str]) -> OptionError:
    message = f"there is no service {name!r}: {nearest(name, [*known])}"
    return OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _check_names(services: Collection[str], jobs: Collection[str]) -> Iterator[OptionError]:
    for name in services:
        if name in TAKEN:
            message = "this name is reserved for a placeholder or a fault target"
            yield OptionError(("services", name), message, OptionCode.CONFLICT)
    if len(jobs) == len(services):
        yield OptionError(("services",), "at least one service must not be `oneshot`")


def _named_in(service: ServiceOptions, names: Collection[str]) -> list[str]:
    """The services that another one names in braces."""
    spec = {**dump_options(service), "depends_on": None, "logs": None}
    words = set(re.findall(r"\{([a-z]\w*?)\d*(?:_host|_port|_user|_password)?\}", str(spec)))
    return sorted(name for name in names if name.replace("-", "_") in words)


def _leads(after: Mapping[str, Sequence[str]], name: str, to: str) -> bool:
    """Whether a service starts after another one, by whatever way."""
    known: set[str] = set()
    found = {name}
    while found - known:
        known |= found
        found = {other for one in found for other in after.get(one, ())}
    return to in known


def _dependencies(path: OptionPath, service: ServiceOptions) -> list[tuple[OptionPath, str]]:
    """Return each name in a service's `depends_on`, with its path below `path`."""
    if isinstance(service.depends_on, dict):
        return [((*path, name), name) for name in service.depends_on]
    return [] if service.depends_on is None else with_paths(path, service.depends_on)


def _start_order(services: Mapping[str, ServiceOptions]) -> list[list[str]]:
    """Return the services in groups, each of which depends only on earlier groups.

    A service also depends on those that its placeholders name, unless that would form a cycle.
    """
    after = {name: [other for _, other in _dependencies((), it)] for name, it in services.items()}
    raise_errors(
        _unknown_service(path, other, services)
        for name, it in services.items()
        for path, other in _dependencies(("services", name, "depends_on"), it)
        if other not in services
    )
    for name, service in services.items():
        for other in _named_in(service, services.keys() - {name}):
            if not _leads(after, other, name):
                after[name].append(other)
    sorter = TopologicalSorter(after)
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
        groups.append([name for name in after if name in ready])
        sorter.done(*ready)
    return groups


def _build_services(
    services: Mapping[str, ServiceOptions], jobs: Collection[str]
) -> dict[str, ExternalSystem]:
    """Create the adapter of each service that has processes. Raises OptionErrors."""
    nodes = {
        name: node_names(service.replicas, name)
        for name, service in services.items()
        if not isinstance(service, OneshotRequest) and name not in jobs
    }
    placeholders = _placeholders(nodes)
    adapters: dict[str, ExternalSystem] = {}
    errors: list[OptionError] = []
    for name, service in services.items():
        if isinstance(service, ProgramService):
            with collect_errors(errors, "services", name):
                adapters[name] = Program(nodes.get(name, (name,)), service, placeholders)
        elif isinstance(service, DatabaseService):
            database, options = service.database()
            with collect_errors(errors, "services", name, database):
                factory = own(DATABASES[database])
                adapters[name] = factory(nodes[name], *([] if options is None else [options]))
    raise_errors(errors)
    return adapters


def _placeholders(services: Mapping[str, Sequence[NodeId]]) -> dict[str, str]:
    """Return the placeholders of these services, without values."""
    return {word: "" for name, nodes in services.items() for word in _words(name, nodes)}


def _words(
    name: str, nodes: Sequence[NodeId], urls: Mapping[NodeId, str] | None = None
) -> dict[str, str]:
    """The words of a service, without `urls` only which there are.

    >>> _words("db", ["db1"], {"db1": "redis://:pw@127.0.0.1:7000/0"})["db_password"]
    'pw'
    """
    word = name.replace("-", "_")
    found = {node.replace("-", "_"): (urls or {}).get(node, "") for node in nodes}
    url = next(iter(found.values()), "")
    parts = urlsplit(url)
    host, port = (parts.hostname, parts.port) if url else ("", "")
    whole = {"": url, "_host": host, "_port": port, "_user": parts.username}
    whole["_password"] = parts.password
    return found | {f"{word}{end}": str(text or "") for end, text in whole.items()}
