"""The system `services`: an application of several services, such as an API and a database.

Each service is a program (program.py), a built-in database or a stub. Its nodes are named after
it: api1, api2. In every command, file and environment variable, `{db}` is the URL of the first node
of the service `db`, and `{db1}`, `{db2}` are the URLs of individual nodes. `{db_host}`,
`{db_port}`, `{db_user}` and `{db_password}` are the parts of `{db}`.

Clients are assigned to one service, whose nodes are the system's `nodes`. The nodes of all other
services are its `managers`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from graphlib import CycleError, TopologicalSorter
from itertools import chain
from random import Random
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionPath,
    collect_errors,
    convert_value,
    dump_options,
    raise_errors,
)
from weaklink.harness.base.plugins import import_object
from weaklink.harness.client.http_session import HttpSession
from weaklink.harness.client.outcome import ClassifyingClient
from weaklink.harness.client.request_rendering import READ_OPERATIONS, pair_with_paths
from weaklink.harness.client.response import NOT_FOUND_CODE
from weaklink.harness.client.sql import IdleSqlSessions
from weaklink.harness.client.sql_session import PERMANENT_ERRORS, make_setup_error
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
from weaklink.harness.contracts.nemesis import COUNT_TARGETS, ROLE_TARGETS, TRIGGER_NODE, Role
from weaklink.harness.contracts.op_templates import (
    LOGIN,
    LOGIN_PREFIX,
    OperationSampler,
    OperationTemplate,
    check_reference,
    find_login_references,
    parse_custom_operations,
    parse_login,
)
from weaklink.harness.contracts.requests import (
    ChainedQuery,
    QueryResult,
    RequestKind,
    ServiceRequest,
    StubQuery,
)
from weaklink.harness.contracts.server_settings import DatabaseSettings
from weaklink.harness.contracts.system import all_node_ids, check_node, is_user_class, node_names
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, invoke
from weaklink.harness.plan.schema import DEFAULT_SERVICE
from weaklink.systems import EXTERNAL_SYSTEMS
from weaklink.systems.databases.database import BuiltInDatabase
from weaklink.systems.services.login import SessionKeeper
from weaklink.systems.services.program import ProgramSystem
from weaklink.systems.services.service_options import (
    AnyDatabaseService,
    DatabaseService,
    OneshotRequest,
    ProgramService,
    ServicesOptions,
    StubService,
)
from weaklink.systems.services.service_request import (
    RequestSender,
    RequestTarget,
    ServiceClient,
    check_request,
    log_in,
    send_query,
)
from weaklink.systems.services.stub import StubSystem

if TYPE_CHECKING:
    from weaklink.harness.contracts.properties import PythonProperty
    from weaklink.harness.contracts.python_workload import PythonOperation
    from weaklink.harness.properties.evaluations import QueryAnswer
    from weaklink.harness.properties.functions import EvaluationContext
    from weaklink.systems.services.users.runtime import PythonRuntime, UserCode

MAX_IDLE_SQL_SESSIONS = 16  # A Python property may build a different statement for each query.
# Names that are already used as placeholders or fault targets.
RESERVED_NAMES = frozenset(
    {"node", "number", "data", "address", "clients", "client", "members", "peers", "member", "peer",
     "each_peer", "each_member", "key", "value", "old", "new", "unique", *ROLE_TARGETS,
     *COUNT_TARGETS, TRIGGER_NODE}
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
_TRANSIENT_HTTP_ERRORS = frozenset(f"status-{status}" for status in (408, 412, 423, 424, 425, 429))
_PERMANENT_REDIS_ERRORS = ("ERR", "WRONG", "NOAUTH", "NOPERM", "NOSCRIPT", "NOGROUP", "BUSYGROUP")
ServiceOptions = ProgramService | DatabaseService | OneshotRequest | StubService
RequestT = TypeVar("RequestT", bound=ServiceRequest)


class ServicesSystem(ExternalSystem):
    """An application of several services.

    Args:
        nodes: Ignored, because each service has its own number of `replicas`.
        options: The services.

    Raises:
        OptionErrors: With the errors of all services.
    """

    def __init__(self, nodes: int, options: ServicesOptions) -> None:
        """Validate the services, build their adapters, and compute their start order."""
        services: dict[str, ServiceOptions] = {
            name: convert_value(AnyDatabaseService, {spec: None}) if isinstance(spec, str) else spec
            for name, spec in options.services.items()
        }
        jobs = {
            name
            for name, spec in services.items()
            if isinstance(spec, ProgramService | OneshotRequest) and spec.oneshot
        }
        errors = [*_check_names(services, jobs)]
        with collect_errors(errors):
            start_groups = _start_order(services)
        with collect_errors(errors):
            adapters = _build_services(services, jobs)
        raise_errors(errors)
        requests = {name: it for name, it in services.items() if isinstance(it, OneshotRequest)}
        self._set_up(adapters, start_groups, jobs, requests, options.timeout)

    def _set_up(
        self,
        adapters: Mapping[str, ExternalSystem],
        start_groups: Sequence[Sequence[str]],
        jobs: Collection[str],
        setup_requests: Mapping[str, OneshotRequest],
        timeout: Nanos,
    ) -> None:
        """Combine the adapters of the services. Raises OptionErrors for invalid requests.

        Args:
            adapters: The adapter of each service and one-shot command.
            start_groups: The names of all services and jobs, in dependency order.
            jobs: The names of the one-shot commands and requests.
            setup_requests: The one-shot requests.
            timeout: The time limit of one operation.
        """
        self._adapters, self._start_groups, self._oneshot_jobs = adapters, start_groups, jobs
        self._timeout = timeout
        self.services = {
            name: tuple(all_node_ids(spec))
            for name, spec in self._adapters.items()
            if name not in self._oneshot_jobs
        }
        self._stubs = {
            name: it for name, it in self._adapters.items() if isinstance(it, StubSystem)
        }
        self._service_by_node = {
            node: name for name, nodes in self.services.items() for node in nodes
        }

        self._login: OperationTemplate | None = None
        self._setup_requests: dict[str, OneshotRequest] = {}
        errors: list[OptionError] = []
        for name, request in setup_requests.items():
            with collect_errors(errors, "services", name):
                self._setup_requests[name] = self._resolve_request(request, ())
        raise_errors(errors)
        self.setup_tasks: Collection[str] = self._setup_requests.keys()

        self.roles = frozenset().union(*(adapter.roles for adapter in adapters.values()))
        host_services = tuple(
            s for adapter in adapters.values() for s in adapter.node_settings.host_services
        )
        self.node_settings = NodeSettings(share_localhost=True, host_services=host_services)
        self._idle_sessions: IdleSqlSessions = {}
        # The working directory and environment of each launched node.
        self._launch_contexts: dict[NodeId, tuple[str, Mapping[str, str]]] = {}
        self._requests: dict[str, Sequence[ServiceRequest]] = {}
        self._login_requests: Sequence[ServiceRequest] = ()
        self._login_sampler = OperationSampler({}, Random(0))
        self._query_sessions: SessionKeeper | None = None
        self._has_user_class = False
        self._python: PythonRuntime | None = None
        self._assign_clients(self._default_client_service())

    def bind_workload(self, options: Mapping[str, Any], /) -> None:
        """Adapt this system to the workload's `options`.

        This decides which service receives each user-defined operation, and which service the
        clients connect to.
        """
        errors: list[OptionError] = []
        service = options.get("service")
        self._has_user_class = is_user_class(options.get("name", ""))
        if service and service not in [*self.services]:
            errors.append(_unknown_service_error(("service",), str(service), self.services))
        with collect_errors(errors):
            templates = parse_custom_operations(options)
            self._login = parse_login(options)
            if self._login:
                with collect_errors(errors, LOGIN):
                    self._login_requests = self._resolve_template(self._login)
            for name, template in templates.items():
                with collect_errors(errors, "operations", name):
                    self._requests[name] = self._resolve_template(template)
        raise_errors(errors)
        client_service = service or self._default_client_service()
        for name, adapter in self._adapters.items():
            if isinstance(adapter, BuiltInDatabase):  # Otherwise the application owns the schema.
                adapter.serves_workload = name == client_service and not self._has_custom_operations
        self._assign_clients(client_service)

    def bind_python_code(
        self, operations: Sequence[PythonOperation], code: UserCode | None
    ) -> None:
        """Use the plan's Python workload and properties. Call `bind_workload` first.

        `code` is None if the system is only needed to check a saved run.
        """
        self.supports = frozenset(operation.name for operation in operations) or self.supports
        if code is not None:
            from weaklink.systems.services.users.runtime import PythonRuntime

            self._python = PythonRuntime(self, code)
            if operations:
                self.client_settings = self._python.users.client_settings

    @property
    def stub_names(self) -> frozenset[str]:
        """The names of the stub services."""
        return frozenset(self._stubs)

    @property
    def _has_custom_operations(self) -> bool:
        return bool(self._requests) or self._has_user_class

    def changed_settings(self) -> Sequence[DatabaseSettings]:
        """Return the settings of each service that is a built-in database."""
        return [
            replace(settings, service="" if name == DEFAULT_SERVICE else name)
            for name, adapter in self._adapters.items()
            if isinstance(adapter, BuiltInDatabase)
            for settings in adapter.changed_settings()
        ]

    def _default_client_service(self) -> str:
        """Return the name of the service that clients connect to if the workload names none."""
        for request in chain.from_iterable(self._requests.values()):
            if request.kind is not RequestKind.RUN:
                return request.service
        programs = [
            name for name in self.services if isinstance(self._adapters[name], ProgramSystem)
        ]
        if self._has_user_class:  # An application starts after the services that it uses.
            latest_first = [name for group in self._start_groups[::-1] for name in group]
            listening = [
                name
                for name in latest_first
                if name in self.services.keys() - self._stubs.keys()
                and self._adapters[name].node_settings.ports
            ]
            applications = [name for name in listening if name in programs]
            return [*applications, *listening, *self.services][0]
        with_clients = [name for name in programs if self._adapters[name].supports]
        return [*with_clients, *programs, *self.services][0]

    def _assign_clients(self, name: str) -> None:
        """Make the service `name` the one that the workload's clients connect to.

        `self.nodes` is set to the nodes of that service. `self.managers`, the auxiliary nodes, is
        set to the nodes of all other services.
        """
        service = self._adapters[name]
        self.name = name if len(self._adapters) > 1 else service.name
        self.nodes = tuple(service.nodes)
        self.managers = tuple(node for node in self._service_by_node if node not in self.nodes)
        self.supports = frozenset(self._requests) or service.supports
        clients = service.client_settings
        if self._requests:
            clients = ClientSettings(read_operations=self.supports & READ_OPERATIONS)
        self.client_settings = replace(clients, library=None, timeout=self._timeout)
        self.capabilities = ExternalCapabilities(
            reads_anywhere=service.capabilities.reads_anywhere,
            supports_relays=True,
            supports_peer_aliases=True,
        )
        self._has_dumps = service.reports_state and (
            isinstance(service, ProgramSystem) or not self._has_custom_operations
        )

    def implements(self, protocol: type) -> bool:
        """Return whether this system implements an optional interface, such as `SupportsRoles`.

        State dumps are available only if the service that clients connect to provides them.
        """
        return self._has_dumps if protocol is SupportsStateDump else super().implements(protocol)

    def _resolve_template(self, template: OperationTemplate) -> list[ServiceRequest]:
        """Validate and route the requests of an operation or the login. Raises OptionErrors."""
        known_names = [*template.expressions, *template.composed_fields]
        resolved, errors = list[ServiceRequest](), list[OptionError]()
        for index, request in enumerate(template.requests):
            with collect_errors(errors, *([index] if template.is_list else [])):
                resolved.append(self._resolve_request(request, known_names))
            known_names += request.capture
        raise_errors(errors)
        return resolved

    def _resolve_request(self, request: RequestT, placeholders: Collection[str]) -> RequestT:
        """Validate a request, and return it with its `service` filled in.

        Args:
            request: The request as the plan has it.
            placeholders: The placeholders that it may use, besides those of the services.

        Raises:
            OptionErrors: With paths relative to the request.
        """
        known_names = [*placeholders, *empty_placeholders(self.services)]
        errors: list[OptionError] = []
        for path, name in find_login_references(request) if self._login else ():
            assert self._login is not None
            errors += check_reference(path, f"{LOGIN}.{name}", {LOGIN: self._login})
            known_names.append(LOGIN_PREFIX + name)
        errors += check_request(request, known_names)
        with collect_errors(errors):
            request = replace(request, service=self._route_request(request))
            if request.node:
                errors += check_node(
                    ("node",),
                    request.node,
                    self.services.get(request.service, self._service_by_node),
                )
        raise_errors(errors)
        return request

    def _route_request(self, request: ServiceRequest) -> str:
        """Return the name of the service that should receive `request`.

        If the request names no service, the service is chosen by protocol, such as HTTP or SQL. A
        request that runs a command goes to the service of the node that it names. If such a request
        names neither a service nor a node, the result is "".

        Raises:
            OptionError: If the named service is unknown or unsuitable, or no single service fits.
        """
        kind, requested = request.kind, request.service
        known = self._adapters if kind is RequestKind.RUN else self.services
        if requested and requested not in known:
            raise _unknown_service_error(("service",), requested, known)
        if kind is RequestKind.RUN:
            return requested or self._service_by_node.get(request.node, "")
        protocols = {name: self._accepted_request_kinds(name) for name in self.services}
        capable = [name for name in protocols if kind in protocols[name]]
        if requested:
            if requested not in capable:
                message = f"{requested} does not accept {kind} requests"
                raise OptionError(("service",), message, OptionCode.UNSUPPORTED)
            return requested
        # A request goes to a stub only if it names the stub.
        capable = [name for name in capable if name not in self._stubs]
        candidates = [name for name in capable if len(protocols[name]) == 1] or capable
        if not candidates:
            raise OptionError((), f"no service accepts {kind} requests", OptionCode.UNSUPPORTED)
        if len(candidates) > 1:
            message = f"required, because {' and '.join(candidates)} accept {kind} requests"
            raise OptionError(("service",), message, OptionCode.MISSING_KEY)
        return candidates[0]

    def _accepted_request_kinds(self, name: str) -> Collection[RequestKind]:
        """Return the request protocols (HTTP, SQL, Redis) that the service `name` may accept.

        If the scheme of a program's URL is not recognized, all are assumed possible.
        """
        adapter = self._adapters[name]
        if name in self._stubs:
            return [RequestKind.HTTP]
        if not isinstance(adapter, ProgramSystem):
            return (
                [_DATABASE_PROTOCOLS[adapter.name]] if adapter.name in _DATABASE_PROTOCOLS else []
            )
        if not adapter.node_settings.ports:
            return []
        url = adapter.url(NodeAddress(adapter.nodes[0], "127.0.0.1", adapter.node_settings.ports))
        scheme = url.partition("://")[0]
        return [_SCHEME_PROTOCOLS[scheme]] if scheme in _SCHEME_PROTOCOLS else list(RequestKind)

    def service_of(self, node: NodeId) -> ExternalSystem:
        """Return the adapter that owns a node or one-shot job, or `self` if there is none."""
        return self._adapters.get(self._service_by_node.get(node, node), self)

    def startup_stages(self) -> Sequence[Collection[NodeId]]:
        """Return groups of nodes and one-shot jobs, in dependency order."""
        stages: list[list[NodeId]] = []
        for names in self._start_groups:
            service_stages = [
                self._adapters[name].startup_stages()
                for name in names
                if name not in self._oneshot_jobs
            ]
            for i in range(max(map(len, service_stages), default=1)):
                together = [
                    node
                    for stage_list in service_stages
                    for stage in stage_list[i : i + 1]
                    for node in stage
                ]
                stages.append(
                    [*together, *(name for name in names if name in self._oneshot_jobs and not i)]
                )
        return stages

    def url_placeholders(self, addresses: NodeAddresses) -> dict[str, str]:
        """Return the URL placeholders of all services, given the addresses of their nodes."""
        placeholders: dict[str, str] = {}
        for name, nodes in self.services.items():
            adapter = self._adapters[name]
            node_urls = {
                node: node_url(adapter, addresses[node]) for node in nodes if addresses[node].ports
            }
            placeholders |= _service_placeholders(name, nodes, node_urls)
        return placeholders

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return how to start `node`, as determined by the service that it belongs to.

        A program's command and files may use placeholders for the URLs of other services.
        """
        service = self.service_of(node.name)
        peers = {name: addresses[name] for name in all_node_ids(service) if name in addresses}
        if isinstance(service, ProgramSystem):
            service.set_service_placeholders(self.url_placeholders(addresses))
        launch = service.launch(node, peers, directory)
        working_directory = service.node_settings.cwd or directory
        self._launch_contexts[node.name] = working_directory, launch.environment
        return launch

    async def run_setup_task(self, name: str, addresses: NodeAddresses) -> None:
        """Send the start-up request `name`. Raise InfrastructureError unless it succeeds."""
        request = self._setup_requests[name]
        client = ServiceClient({name: [request]}, self._make_sender(addresses), SessionKeeper())
        classifying_client = ClassifyingClient(client, frozenset())
        try:
            completion = await classifying_client.invoke(invoke(name, {}))
        finally:
            await classifying_client.close()
        if completion.type != OK and completion.code != NOT_FOUND_CODE:
            error = completion.error
            parts = [str(part) for part in error] if isinstance(error, list) else [str(error)]
            is_permanent = completion.type == FAIL and _is_permanent(request.kind, *parts[:2])
            raise make_setup_error(": ".join(parts), is_permanent=is_permanent)

    async def ready(self, node: NodeAddress) -> bool:
        """Delegate the readiness check to the node's service."""
        return await check_ready(self.service_of(node.name), node)

    async def role(self, node: NodeAddress) -> Role | None:
        """Return a node's role, such as leader, within the service that it belongs to.

        Each service has a separate leader, so each gets a different `Role.group`.
        """
        role = await fetch_role(self.service_of(node.name), node)
        groups = [name for name in self.services if self._adapters[name].roles]
        name = self._service_by_node[node.name]
        return role and replace(role, group=groups.index(name) if name in groups else len(groups))

    async def dump(self, node: NodeAddress) -> Any:
        """Return a node's data, or None unless it is in the service that clients connect to."""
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
        """Create a client that executes the workload's operations.

        For a built-in workload, the result is the ordinary client of the service that `node`
        belongs to.

        If the plan defines its own operations, the client sends each operation to the service that
        handles it. If that service is a program with several replicas, the position of `node` in
        `self.nodes` selects the replica.
        """
        if self._python and self._has_user_class:
            return await self._python.open_client(node, addresses)
        if not self._requests:
            service_addresses = {
                name: addresses[name] for name in all_node_ids(self.service_of(node))
            }
            return await self.service_of(node).open_client(
                client_id, node, service_addresses, on_observation, pinned=pinned
            )
        node_index = self.nodes.index(node)
        client = ServiceClient(
            self._requests,
            self._make_sender(addresses, node_index),
            self._make_session_keeper(addresses, node_index),
            login_wait_s=self._timeout / SECOND / 2,  # Leave time for the operation itself.
        )
        return ClassifyingClient(client, self.client_settings.read_operations)

    def _make_sender(self, addresses: NodeAddresses, node_index: int = 0) -> RequestSender:
        resolve = partial(self.resolve_target, addresses=addresses, node_index=node_index)
        return RequestSender(resolve, self.url_placeholders(addresses))

    def _make_session_keeper(self, addresses: NodeAddresses, node_index: int = 0) -> SessionKeeper:
        login = self._login
        if login is None:
            return SessionKeeper()

        async def open_session() -> HttpSession:
            values = self._login_sampler.generate_values(login)
            sender = self._make_sender(addresses, node_index)
            return await log_in(sender, self._login_requests, values)

        return SessionKeeper(open_session, self._timeout / SECOND)

    def validate_query(self, query: ServiceRequest, placeholders: Collection[str]) -> None:
        """Raise OptionErrors unless a service can answer the query."""
        message = "does not apply to the query of a property"
        preceding = query.preceding if isinstance(query, ChainedQuery) else ()
        known_names, errors = [*placeholders], list[OptionError]()
        for index, request in enumerate(preceding):
            with collect_errors(errors, index):
                self._resolve_request(request, known_names)
            known_names += request.capture
        position = (len(preceding),) if isinstance(query, ChainedQuery) else ()
        errors += query.reject_keys(("capture", "on_no_rows"), message, position)
        with collect_errors(errors, *position):
            if isinstance(query, StubQuery):
                errors += check_request(query, placeholders)
                self._find_stub(query)
            else:
                self._resolve_request(query, known_names)
        raise_errors(errors)

    async def run_query(
        self, query: ServiceRequest, addresses: NodeAddresses, placeholders: Mapping[str, Any]
    ) -> QueryResult:
        """Send a query that checks one of the plan's properties, and return its result."""
        if isinstance(query, StubQuery):
            return self._find_stub(query).run_stub_query(query, placeholders)

        def resolve(request: ServiceRequest) -> RequestTarget:
            routed = replace(request, service=self._route_request(request))
            return self.resolve_target(routed, addresses)

        placeholders = {**self.url_placeholders(addresses), **placeholders}
        sessions = self._query_sessions or self._make_session_keeper(addresses)
        self._query_sessions = sessions
        while len(self._idle_sessions) > MAX_IDLE_SQL_SESSIONS:
            self._idle_sessions.pop(next(iter(self._idle_sessions))).close()
        return await send_query(query, resolve, placeholders, self._idle_sessions, sessions)

    def _find_stub(self, query: StubQuery) -> StubSystem:
        """Return the stub whose calls a query selects, or raise OptionError."""
        stubs, path = self._stubs, (query.selector_key,)
        if not stubs:
            raise OptionError(path, "no service is a stub", OptionCode.UNSUPPORTED)
        if query.service:
            if query.service not in stubs:
                message = (
                    f"expected the name of a stub: {suggest_spelling(query.service, [*stubs])}"
                )
                raise OptionError(("service",), message, OptionCode.UNKNOWN_NAME)
            stubs = {query.service: stubs[query.service]}
        matching = [it for it in stubs.values() if query.selector in (it.name, *it.routes)]
        if not matching:
            known = [name for it in stubs.values() for name in (*it.routes, it.name)]
            hint = suggest_spelling(query.selector, known)
            message = f"there is no route or stub {query.selector!r}: {hint}"
            raise OptionError(path, message, OptionCode.UNKNOWN_NAME)
        if len(matching) > 1:
            message = (
                f"required, because {' and '.join(it.name for it in matching)} have this route"
            )
            raise OptionError(("service",), message, OptionCode.MISSING_KEY)
        return matching[0]

    async def evaluate_function(
        self, prop: PythonProperty, addresses: NodeAddresses, context: EvaluationContext
    ) -> QueryAnswer:
        """Call the function of a Python property. See `SupportsPropertyFunctions`."""
        assert self._python is not None
        return await self._python.evaluate(prop, addresses, context)

    def close_query_connections(self) -> None:
        """Close the connections that `run_query` and `evaluate_function` have left open."""
        if self._python:
            self._python.close_evaluators()
        if self._query_sessions:
            self._query_sessions.close()
            self._query_sessions = None
        while self._idle_sessions:
            self._idle_sessions.popitem()[1].close()

    def resolve_target(
        self, request: ServiceRequest, addresses: NodeAddresses, node_index: int = 0
    ) -> RequestTarget:
        """Return the node that should receive `request`, and how to reach that node.

        A request may name its node. Otherwise, a request to a database goes to the database's first
        node, which accepts writes. A request to a user's program goes to replica number
        `node_index`, modulo the number of replicas.
        """
        if not request.service:
            return RequestTarget(next(iter(addresses.values())))
        adapter = self._adapters[request.service]
        nodes = adapter.nodes if isinstance(adapter, ProgramSystem) else adapter.nodes[:1]
        node = addresses[request.node or nodes[node_index % len(nodes)]]
        directory, environment = self._launch_contexts.get(node.name, ("", {}))
        return RequestTarget(
            node, node_url(adapter, node) if node.ports else "", directory, environment
        )


def _is_permanent(kind: RequestKind, code: str, detail: str = "") -> bool:
    """Return whether a request that failed with this error tag and message would fail again.

    >>> _is_permanent(RequestKind.HTTP, "status-422"), _is_permanent(RequestKind.HTTP, "status-429")
    (True, False)
    """
    if kind is RequestKind.HTTP:
        return code.startswith("status-4") and code not in _TRANSIENT_HTTP_ERRORS
    if kind is RequestKind.REDIS:
        return code == "refused" and detail.startswith(_PERMANENT_REDIS_ERRORS)
    return kind is RequestKind.SQL and code in PERMANENT_ERRORS


def _unknown_service_error(path: OptionPath, name: str, known: Collection[str]) -> OptionError:
    message = f"there is no service {name!r}: {suggest_spelling(name, [*known])}"
    return OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _check_names(services: Collection[str], jobs: Collection[str]) -> Iterator[OptionError]:
    """Yield an error for each reserved service name, and one if all services are one-shot jobs."""
    for name in services:
        if name in RESERVED_NAMES:
            message = "this name is reserved for a placeholder or a fault target"
            yield OptionError(("services", name), message, OptionCode.CONFLICT)
    if len(jobs) == len(services):
        yield OptionError(("services",), "at least one service must not be `oneshot`")


def _referenced_services(service: ServiceOptions, names: Collection[str]) -> list[str]:
    """Return those of `names` that appear in the placeholders of `service`."""
    if isinstance(service, StubService):
        return []
    spec = {**dump_options(service), "depends_on": None, "logs": None}
    referenced = set(re.findall(r"\{([a-z]\w*?)\d*(?:_host|_port|_user|_password)?\}", str(spec)))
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
    if isinstance(service, StubService):
        return []
    if isinstance(service.depends_on, dict):
        return [((*path, name), name) for name in service.depends_on]
    return [] if service.depends_on is None else pair_with_paths(path, service.depends_on)


def _start_order(services: Mapping[str, ServiceOptions]) -> list[list[str]]:
    """Return the services in groups, each of which depends only on earlier groups.

    A service also depends on those that its placeholders name, unless that would form a cycle.
    """
    dependencies = {
        name: [other for _, other in _declared_dependencies((), spec)]
        for name, spec in services.items()
    }
    raise_errors(
        _unknown_service_error(path, other, services)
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


def _build_services(
    services: Mapping[str, ServiceOptions], jobs: Collection[str]
) -> dict[str, ExternalSystem]:
    """Create the adapter of each service that has processes. Raises OptionErrors."""
    nodes = {
        name: node_names(1 if isinstance(service, StubService) else service.replicas, name)
        for name, service in services.items()
        if not isinstance(service, OneshotRequest) and name not in jobs
    }
    placeholders = empty_placeholders(nodes)
    adapters: dict[str, ExternalSystem] = {}
    errors: list[OptionError] = []
    for name, service in services.items():
        if isinstance(service, ProgramService):
            with collect_errors(errors, "services", name):
                adapters[name] = ProgramSystem(nodes.get(name, (name,)), service, placeholders)
        elif isinstance(service, StubService):
            with collect_errors(errors, "services", name, "stub"):
                adapters[name] = StubSystem(name, service.stub)
        elif isinstance(service, DatabaseService):
            database, options = service.database()
            with collect_errors(errors, "services", name, database):
                adapter = import_object(EXTERNAL_SYSTEMS[database])(nodes[name], options)
                adapter.is_under_test = False
                adapters[name] = adapter
    raise_errors(errors)
    return adapters


def empty_placeholders(services: Mapping[str, Sequence[NodeId]]) -> dict[str, str]:
    """Map the name of each placeholder of these services, such as `db_host`, to ""."""
    return {
        placeholder: ""
        for name, nodes in services.items()
        for placeholder in _service_placeholders(name, nodes)
    }


def _service_placeholders(
    name: str, nodes: Sequence[NodeId], urls: Mapping[NodeId, str] | None = None
) -> dict[str, str]:
    """Return the placeholders of one service. Without `urls`, their values are empty.

    >>> _service_placeholders("db", ["db1"], {"db1": "redis://:pw@127.0.0.1:7000/0"})["db_password"]
    'pw'
    """
    prefix = name.replace("-", "_")
    node_urls = {node.replace("-", "_"): (urls or {}).get(node, "") for node in nodes}
    url = next(iter(node_urls.values()), "")
    parts = urlsplit(url)
    host, port = (parts.hostname, parts.port) if url else ("", "")
    url_parts = {"": url, "_host": host, "_port": port, "_user": parts.username}
    url_parts["_password"] = parts.password
    return node_urls | {f"{prefix}{suffix}": str(text or "") for suffix, text in url_parts.items()}
