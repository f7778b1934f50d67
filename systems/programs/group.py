"""Run several services as one system, and find the node that should receive a request."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.file_names import DATA_DIR
from weaklink.harness.base.options import OptionCode, OptionError, collect_errors, raise_errors
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.clients.services import AuxiliarySystem, MultiServiceSystem, RequestTarget
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import (
    SupportsStateDump,
    check_ready,
    fetch_role,
    fetch_state,
    node_url,
)
from weaklink.harness.interfaces.external_settings import (
    ClientSettings,
    ExternalCapabilities,
    NodeSettings,
)
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    ExternalSystem,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.server_settings import DatabaseSettings
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import DEFAULT_SERVICE
from weaklink.nemesis.actions import Role
from weaklink.nemesis.tolerance import DURABILITY_FAULTS, NOT_DURABLE
from weaklink.systems.databases.server import BuiltInDatabase
from weaklink.systems.programs.commands import capture_command
from weaklink.systems.programs.dependencies import unknown_service_error
from weaklink.systems.programs.fixed_addresses import are_distinct
from weaklink.systems.programs.placeholders import empty_placeholders, make_service_placeholders
from weaklink.systems.programs.program import ProgramSystem
from weaklink.systems.programs.request_validation import check_and_route_request
from weaklink.systems.programs.service_options import OneshotRequest
from weaklink.systems.programs.setup_request import send_setup_request

_DATABASE_PROTOCOLS = {
    **dict.fromkeys(("postgres", "patroni", "mariadb", "galera", "mysql"), RequestKind.SQL),
    **dict.fromkeys(("redis", "valkey"), RequestKind.REDIS),
}
_SCHEME_PROTOCOLS = {
    **dict.fromkeys(("postgresql", "postgres", "mysql"), RequestKind.SQL),
    **dict.fromkeys(("http", "https"), RequestKind.HTTP),
    "redis": RequestKind.REDIS,
}


class ServiceGroup(MultiServiceSystem):
    """Runs the adapters of several services as one system. `services` and `compose` extend it."""

    capabilities = ExternalCapabilities(supports_relays=True, supports_peer_aliases=True)

    def __init__(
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
        self._adapters = adapters
        self._start_groups = start_groups
        self._oneshot_jobs = jobs
        self._timeout = timeout
        self.services = {
            name: tuple(all_node_ids(spec))
            for name, spec in self._adapters.items()
            if name not in self._oneshot_jobs
        }
        self.auxiliaries = {
            name: adapter
            for name, adapter in self._adapters.items()
            if isinstance(adapter, AuxiliarySystem)
        }
        self._service_by_node = {
            node: name for name, nodes in self.services.items() for node in nodes
        }

        self._auxiliary_names = [
            name for adapter in self.auxiliaries.values() for name in adapter.placeholder_names
        ]
        self.placeholder_names = empty_placeholders(self.services, self._auxiliary_names).keys()
        self._setup_requests: dict[str, ServiceRequest] = {}
        errors: list[OptionError] = []
        for name, request in setup_requests.items():
            with collect_errors(errors, "services", name):
                self._setup_requests[name] = check_and_route_request(
                    self, request, self.placeholder_names
                )
        raise_errors(errors)
        self.setup_tasks: Collection[str] = self._setup_requests.keys()

        self.roles = frozenset().union(*(adapter.roles for adapter in adapters.values()))
        host_services = tuple(
            service
            for adapter in adapters.values()
            for service in adapter.node_settings.host_services
        )
        fixed_ports: dict[NodeId, Mapping[str, int]] = {}
        hostnames: dict[NodeId, str] = {}
        for name in self.services:
            fixed_ports |= adapters[name].node_settings.fixed_ports
            hostnames |= adapters[name].node_settings.hostnames
        self.node_settings = NodeSettings(
            fixed_ports=fixed_ports,
            hostnames=hostnames,
            share_localhost=are_distinct(fixed_ports),
            host_services=host_services,
        )
        # The working directory and environment of each launched node.
        self._launch_contexts: dict[NodeId, tuple[str, Mapping[str, str]]] = {}
        self._programs = [
            name for name in self.services if isinstance(adapters[name], ProgramSystem)
        ]
        if not all(adapter.capabilities.is_durable for adapter in adapters.values()):
            excluded = dict.fromkeys(DURABILITY_FAULTS, NOT_DURABLE)
            self.capabilities = replace(
                self.capabilities, is_durable=False, excluded_faults=excluded
            )
        self.assign_clients()

    def assign_clients(self, service: str = "", *, uses_builtin_clients: bool = True) -> None:
        """Select the service that clients connect to. See `MultiServiceSystem`."""
        with_clients = [name for name in self._programs if self._adapters[name].supports]
        if not service:
            by_preference = [*with_clients, *self._programs, *self.services]
            service = by_preference[0]
        if service not in self.services:
            raise unknown_service_error(("service",), service, self.services)
        for name, other in self._adapters.items():
            if isinstance(other, BuiltInDatabase):  # Otherwise the application owns the schema.
                other.serves_workload = name == service and uses_builtin_clients

        adapter = self._adapters[service]
        self.name = service if len(self._adapters) > 1 else adapter.name
        self.nodes = tuple(adapter.nodes)
        self.managers = tuple(node for node in self._service_by_node if node not in self.nodes)
        self.supports = adapter.supports if uses_builtin_clients else frozenset()
        settings = adapter.client_settings if uses_builtin_clients else ClientSettings()
        self.client_settings = replace(settings, library=None, timeout=self._timeout)
        self.capabilities = replace(
            self.capabilities,
            reads_anywhere=adapter.capabilities.reads_anywhere,
            isolation_level=adapter.capabilities.isolation_level,
        )
        self._has_dumps = adapter.reports_state and (
            uses_builtin_clients or service in self._programs
        )

    def find_file_errors(self) -> Iterator[OptionError]:
        """Yield the errors in the files that the services name."""
        for name, adapter in self._adapters.items():
            for error in adapter.find_file_errors():
                yield from error.with_path_prefix("services", name).errors

    def find_front_end(self) -> str:
        """Return the listening program that starts last, after the services that it uses."""
        latest_first = [name for group in self._start_groups[::-1] for name in group]
        listening = [
            name
            for name in latest_first
            if name in self.services.keys() - self.auxiliaries.keys()
            and self._adapters[name].node_settings.ports
        ]
        applications = [name for name in listening if name in self._programs]
        by_preference = [*applications, *listening, *self.services]
        return by_preference[0]

    def list_http_programs(self) -> list[str]:
        """Return the services that are programs and may accept HTTP requests."""
        return [
            name
            for name in self._programs
            if RequestKind.HTTP in self._accepted_request_kinds(name)
        ]

    def changed_settings(self) -> Sequence[DatabaseSettings]:
        """Return the settings of each service that is a built-in database."""
        return [
            replace(settings, service="" if name == DEFAULT_SERVICE else name)
            for name, adapter in self._adapters.items()
            if isinstance(adapter, BuiltInDatabase)
            for settings in adapter.changed_settings()
        ]

    def implements(self, protocol: type) -> bool:
        """Return whether this system implements an optional interface, such as `SupportsRoles`.

        State dumps are available only if the service that clients connect to provides them.
        """
        return self._has_dumps if protocol is SupportsStateDump else super().implements(protocol)

    def route_request(self, request: ServiceRequest) -> str:
        """Return the name of the service that should receive `request`.

        If the request names no service, the service is chosen by protocol, such as HTTP or SQL. A
        request that runs a command goes to the service of the node that it names. If such a request
        names neither a service nor a node, the result is "".

        Raises:
            OptionError: If the named service is unknown or unsuitable, or no single service fits.
        """
        kind = request.kind
        requested = request.service
        known = self._adapters if kind is RequestKind.RUN else self.services
        if requested and requested not in known:
            raise unknown_service_error(("service",), requested, known)
        if kind is RequestKind.RUN:
            return requested or self._service_by_node.get(request.node, "")

        protocols = {name: self._accepted_request_kinds(name) for name in self.services}
        capable = [name for name in protocols if kind in protocols[name]]
        if requested:
            if requested not in capable:
                message = f"{requested} does not accept {kind} requests"
                raise OptionError(("service",), message, OptionCode.UNSUPPORTED)
            return requested

        capable = [name for name in capable if name not in self.auxiliaries]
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
        if isinstance(adapter, AuxiliarySystem):
            return adapter.request_kinds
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
            # The services of a group go through their stages together. Jobs join the first stage.
            for index in range(max(map(len, service_stages), default=1)):
                stage: list[NodeId] = []
                for stage_list in service_stages:
                    if index < len(stage_list):
                        stage += stage_list[index]
                if index == 0:
                    stage += [name for name in names if name in self._oneshot_jobs]
                stages.append(stage)
        return stages

    def url_placeholders(self, addresses: NodeAddresses) -> dict[str, str]:
        """Return the URL placeholders of all services, given the addresses of their nodes."""
        placeholders = {
            name: self.auxiliary_placeholders.get(name, "") for name in self._auxiliary_names
        }
        for name, nodes in self.services.items():
            adapter = self._adapters[name]
            node_urls = {
                node: node_url(adapter, addresses[node]) for node in nodes if addresses[node].ports
            }
            placeholders |= make_service_placeholders(name, nodes, node_urls)
        return placeholders

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return how to start `node`, as determined by the service that it belongs to.

        A program's command and files may use placeholders for the URLs of other services.
        """
        service = self.service_of(node.name)
        peers = {name: addresses[name] for name in all_node_ids(service) if name in addresses}
        if isinstance(service, ProgramSystem):
            told = service.select_addresses(node, addresses)
            by_service = {
                name: [told[member] for member in members]
                for name, members in self.services.items()
            }
            service.set_service_placeholders(self.url_placeholders(told), by_service)
        launch = service.launch(node, peers, directory)
        working_directory = service.node_settings.cwd or directory
        if service.node_settings.runs_in_data_directory:
            working_directory = f"{directory}/{DATA_DIR}"
        self._launch_contexts[node.name] = working_directory, launch.environment
        return launch

    async def run_setup_task(self, name: str, addresses: NodeAddresses) -> None:
        """Send the start-up request `name`. Raise InfrastructureError unless it succeeds."""
        request = self._setup_requests[name]
        target = self.resolve_target(request, addresses, node_index=0)
        await send_setup_request(request, target, self.url_placeholders(addresses))

    async def ready(self, node: NodeAddress) -> bool:
        """Delegate the readiness check to the node's service."""
        return await check_ready(self.service_of(node.name), node)

    async def role(self, node: NodeAddress) -> Role | None:
        """Return a node's role, such as leader, within the service that it belongs to.

        Each service has a separate leader, so each gets a different `Role.group`.
        """
        role = await fetch_role(self.service_of(node.name), node)
        if role is None:
            return None
        groups = [name for name in self.services if self._adapters[name].roles]
        name = self._service_by_node[node.name]
        return replace(role, group=groups.index(name) if name in groups else len(groups))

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
        """Open the built-in client of the service that `node` belongs to."""
        service = self.service_of(node)
        peers = {name: addresses[name] for name in all_node_ids(service)}
        return await service.open_client(client_id, node, peers, on_observation, pinned=pinned)

    def resolve_target(
        self, request: ServiceRequest, addresses: NodeAddresses, node_index: int = 0
    ) -> RequestTarget:
        """Return the node that should receive `request`, and how to reach that node.

        A request may name its node. Otherwise, a request to a database goes to the database's first
        node, which accepts writes. A request to a user's program goes to replica number
        `node_index`, modulo the number of replicas.
        """
        if not request.service:
            return RequestTarget(next(iter(addresses.values())), "", capture_command)
        adapter = self._adapters[request.service]
        nodes = adapter.nodes if isinstance(adapter, ProgramSystem) else adapter.nodes[:1]
        node = addresses[request.node or nodes[node_index % len(nodes)]]
        directory, environment = self._launch_contexts.get(node.name, ("", {}))
        capture = partial(capture_command, directory=directory, environment=environment)
        return RequestTarget(node, node_url(adapter, node) if node.ports else "", capture)
