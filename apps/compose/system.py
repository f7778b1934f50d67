"""The adapter of the system `compose`. Requests and properties work as for `services`."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Any

from msgspec.structs import asdict, replace

from weaklink.apps.compose import isolation
from weaklink.apps.compose.commands import ServiceCommand, make_command_error, parse_service_command
from weaklink.apps.compose.container_spec import (
    COMMAND_CONTAINER,
    CONTAINER_TRUST_DIRECTORY,
    ContainerAddress,
    ContainerProject,
    ContainerSpec,
    NetworkIdentity,
    RestartLimits,
    StartCondition,
    StubHosts,
    SupportsContainers,
)
from weaklink.apps.compose.flush import flush_server
from weaklink.apps.compose.loader import (
    ComposeModel,
    ServiceConfig,
    escape,
    get_environment,
    load_compose_model,
    parse_seconds,
)
from weaklink.apps.compose.naming import group_services, name_nodes, to_service_name
from weaklink.apps.compose.options import ComposeOptions, ContainerService
from weaklink.apps.compose.servers import Endpoint, find_endpoint, find_project_logins
from weaklink.apps.services.stubs.calls import CA_FILE
from weaklink.apps.services.stubs.options import (
    CA_FILE_PLACEHOLDER,
    CERTIFIABLE_HOST,
    HTTP_STUB_PORTS,
    SMTP_STUB_PORTS,
    StubService,
)
from weaklink.apps.services.stubs.system import StubSystem
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionPath,
    collect_errors,
    raise_errors,
)
from weaklink.harness.build.external_validation import SupportsDriverCheck
from weaklink.harness.clients.request_rendering import check_placeholders, render_text
from weaklink.harness.clients.requests import CommandArgv, HttpRequest, ServiceRequest
from weaklink.harness.clients.services import RequestTarget
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import (
    SupportsRoles,
    SupportsStateDump,
    node_url,
)
from weaklink.harness.interfaces.external_settings import SimulationSupport
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    ExternalSystem,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import (
    Backup,
    BumpClock,
    CorruptFile,
    FailDiskCalls,
    PowerFailure,
    Reconfigure,
    Role,
    SlowDisk,
    StrobeClock,
)
from weaklink.nemesis.catalog import PACKET
from weaklink.nemesis.validation.kinds import iter_known_faults
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.programs.cluster_steps import ClusterStep, ClusterSteps
from weaklink.systems.programs.group import ServiceGroup
from weaklink.systems.programs.placeholders import (
    PlaceholderValues,
    empty_placeholders,
    render_argv,
)
from weaklink.systems.programs.program import ProgramSystem
from weaklink.systems.programs.program_options import CLIENT_PORT, ProgramOptions
from weaklink.systems.programs.service_options import OneshotRequest

COMMON_SMTP_PORTS = (25, 465, 587, 1025, 2525)
MIN_STARTUP_TIMEOUT = 60 * SECOND
_NO_CLOCK = "the clock of a container cannot be changed"
_UNSUPPORTED_ACTIONS: Mapping[type, str] = {
    BumpClock: _NO_CLOCK,
    StrobeClock: _NO_CLOCK,
    PowerFailure: "a container's unsynced writes cannot be discarded",
    CorruptFile: "a container has no data directory that is known to be its own",
    FailDiskCalls: "a container's disk cannot be made to fail",
    SlowDisk: "a container's disk cannot be slowed down",
    Reconfigure: "containers cannot be upgraded",
    Backup: "containers cannot be backed up",
}


class ContainerProgram(ProgramSystem):
    """A service whose nodes are containers. Its command is only the name that results show.

    Attributes:
        is_database: Whether requests go to the first node, instead of to all replicas.
    """

    def __init__(
        self,
        nodes: Sequence[NodeId],
        options: ProgramOptions,
        endpoint: Endpoint,
        service_placeholders: Mapping[str, str],
    ) -> None:
        """Validate `options` for nodes that listen at `endpoint`. Raises OptionErrors."""
        super().__init__(nodes, options, service_placeholders, _name_ports(endpoint.ports))
        self.name = str(options.command[0])
        self.is_database = bool(endpoint.server)
        self.capabilities = replace(self.capabilities, simulation=SimulationSupport.NONE)
        self.node_settings = replace(self.node_settings, requirements=())

    async def flush(self, node: NodeAddress) -> None:
        """Have a database write the data that it keeps in memory to its files."""
        if CLIENT_PORT in node.ports:
            await flush_server(node_url(self, node), node)

    def _render_command(
        self, node: NodeAddress, template: CommandArgv, placeholders: PlaceholderValues
    ) -> list[str]:
        """Make the command run in the container, where this machine's paths mean nothing."""
        if isinstance(node, ContainerAddress):
            return [*node.exec_prefix, *render_argv(template, placeholders)]
        return super()._render_command(node, template, placeholders)


class EtcdContainers(ContainerProgram):
    """An etcd cluster in containers, with the clients and probes of the built-in adapter."""

    def use_client(self, options: EtcdOptions) -> None:
        """Configure the clients. The options that configure a server are ignored."""
        from weaklink.systems.databases.etcd.server import EtcdSystem

        self._etcd = etcd = EtcdSystem(self.nodes, options)
        self.supports = etcd.supports
        self.roles = etcd.roles
        self.client_settings = etcd.client_settings
        patterns = etcd.node_settings.fatal_log_patterns
        self.node_settings = replace(self.node_settings, fatal_log_patterns=patterns)

    def implements(self, protocol: type) -> bool:
        """Return whether the service has an optional feature. It always has roles and dumps."""
        return protocol in (SupportsRoles, SupportsStateDump) or super().implements(protocol)

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether the node serves linearizable reads, and passes the plan's checks."""
        return await self._etcd.ready(node) and await super().ready(node)

    async def role(self, node: NodeAddress) -> Role | None:
        """Return the node's role in Raft."""
        return await self._etcd.role(node)

    async def dump(self, node: NodeAddress) -> Any:
        """Return the node's keys and values."""
        return await self._etcd.dump(node)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Open a client of etcd's JSON gateway."""
        return await self._etcd.open_client(
            client_id, node, addresses, on_observation, pinned=pinned
        )


class ComposeSystem(ServiceGroup, SupportsContainers, SupportsDriverCheck):
    """The services of a Compose file.

    Args:
        nodes: Ignored, because each service has its own number of replicas.
        options: The file, and the plan's changes to it.
        workload: The workload's options. A `docker compose run` or `exec` gets a container.

    Raises:
        OptionErrors: If the file is invalid, or cannot be isolated from the user's containers.
    """

    hosts_kind = "containers"

    def __init__(
        self, nodes: int, options: ComposeOptions, workload: Mapping[str, Any] | None = None
    ) -> None:
        """Resolve the Compose file, and derive the containers. This needs no engine."""
        service_command = _find_service_command(workload or {})
        layout = _Layout(options, _load_model(options, service_command), service_command)
        self.model = layout.model
        super().__init__(
            layout.build_adapters(),
            layout.list_start_groups(),
            layout.jobs,
            layout.requests,
            options.timeout,
        )
        self.node_settings = replace(self.node_settings, share_localhost=False)
        self.capabilities = replace(self.capabilities, unsupported_actions=_UNSUPPORTED_ACTIONS)
        self.auxiliary_placeholders = {
            CA_FILE_PLACEHOLDER: f"{CONTAINER_TRUST_DIRECTORY}/{CA_FILE}"
        }
        self.container_project = layout.derive_project(self)

    def check_driver(self, plan: Plan) -> Iterator[OptionError]:
        """Yield an error for each fault, driver or `hosts` that containers cannot use."""
        for path, fault, fault_type in iter_known_faults(plan):
            if fault_type is PACKET and fault.options.get("duplicate"):
                message = "the packets of containers cannot be duplicated"
                yield OptionError((*path, "duplicate"), message, OptionCode.UNSUPPORTED)
        if plan.driver_options.get("network_backend") == "proxy":
            message = "containers would bypass the proxies: omit this option"
            yield OptionError(
                ("driver_options", "network_backend"), message, OptionCode.UNSUPPORTED
            )
        if plan.driver.is_simulated:
            message = (
                "containers cannot be simulated: use `driver: live`, or write a plan for the "
                f"simulator (see {locate_page('apps/docs/how-to/compose.md#simulate-the-project')})"
            )
            yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
        elif plan.hosts != "local":
            message = "containers run on this machine's engine: remove `hosts`"
            yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)

    def assign_clients(self, service: str = "", *, uses_builtin_clients: bool = True) -> None:
        """Select the service that clients connect to. The system keeps the project's name."""
        super().assign_clients(service, uses_builtin_clients=uses_builtin_clients)
        self.name = self.model.name

    def resolve_target(
        self, request: ServiceRequest, addresses: NodeAddresses, node_index: int = 0
    ) -> RequestTarget:
        """Return the node that should receive `request`. For a database, it is the first.

        If the node is a container, commands run inside it.
        """
        is_database = self._is_database(request.service)
        target = super().resolve_target(request, addresses, 0 if is_database else node_index)
        if not isinstance(target.node, ContainerAddress):
            return target
        prefix = target.node.exec_prefix
        capture = target.capture_command
        return replace(target, capture_command=lambda command: capture([*prefix, *command]))

    def list_http_programs(self) -> list[str]:
        """Omit the databases, except one that the clients are assigned to."""
        return [
            name
            for name in super().list_http_programs()
            if not self._is_database(name) or self.nodes[0] in self.services[name]
        ]

    def has_database_url(self, service: str) -> bool:
        """Return whether a service has a port, and a URL with another scheme than HTTP."""
        adapter = self._adapters[service]
        address = NodeAddress(adapter.nodes[0], service, adapter.node_settings.ports)
        return bool(address.ports) and not node_url(adapter, address).startswith("http")

    def _is_database(self, service: str) -> bool:
        adapter = self._adapters.get(service)
        return isinstance(adapter, ContainerProgram) and adapter.is_database


def _find_service_command(workload: Mapping[str, Any]) -> ServiceCommand | None:
    words = workload.get("command")
    command = parse_service_command(words) if isinstance(words, list | tuple) else None
    if command and workload.get("environment"):
        raise make_command_error("`workload.environment` does not reach it; use `-e NAME=VALUE`")
    return command


def _load_model(options: ComposeOptions, command: ServiceCommand | None) -> ComposeModel:
    """Resolve the project with the services that the command needs. Raises OptionErrors."""
    if command is None:
        return load_compose_model(options)
    for key, named, known in (
        ("compose", command.files, options.compose),
        ("env_file", command.env_files, options.env_file),
    ):
        for path in named:
            if os.path.realpath(path) not in map(os.path.realpath, known):
                raise make_command_error(f"it uses {path}; add that to `system.{key}` in the plan")
    options = replace(options, profiles=(*options.profiles, *command.profiles))
    return load_compose_model(options, command.service)


class _Layout:
    """The services and nodes that result from a Compose model and a plan's options.

    A member is a service of the Compose file, or a stub or request that the plan adds. Several
    members may form one of Weaklink's services.

    Attributes:
        jobs: The names of the one-shot containers and requests.
        requests: The one-shot requests.
    """

    def __init__(
        self, options: ComposeOptions, model: ComposeModel, command: ServiceCommand | None
    ) -> None:
        """Select the services, and name their nodes. Raises OptionErrors."""
        self._options = options
        self.model = model
        self._command = command
        raise_errors(self._check_names())

        self._stubs = {
            name: spec for name, spec in options.services.items() if isinstance(spec, StubService)
        }
        requests = {
            name: spec
            for name, spec in options.services.items()
            if isinstance(spec, OneshotRequest)
        }
        self.requests = {to_service_name(name): request for name, request in requests.items()}
        self._configs = {
            name: config
            for name, config in model.services.items()
            if name not in (*options.exclude, *self._stubs, *requests)
            and (count_replicas(config) or name in options.services)
            and not self._is_only_for_command(name)
        }

        self._service_of = group_services(self._configs, model)
        jobs = [*filter(self._is_job, self._configs), *requests]
        running = {name: config for name, config in self._configs.items() if name not in jobs}
        self._service_of = group_services(running, model)
        self._service_of |= {name: to_service_name(name) for name in (*jobs, *self._stubs)}
        self.jobs = {self._service_of[name] for name in jobs}

        replicas = {
            name: self._get_additions(name).replicas or count_replicas(config) or 1
            for name, config in running.items()
        }
        self._nodes = name_nodes(replicas | dict.fromkeys(self._stubs, 1))
        self._nodes |= {name: (self._service_of[name],) for name in jobs}

        if not running:
            message = "no service is left to run; check `profiles` and `exclude`"
            raise OptionError(("compose",), message)
        raise_errors(self._check_services())

    def _is_only_for_command(self, name: str) -> bool:
        """Return whether a service is the scenario's test, and no part of the system."""
        command = self._command
        if command is None or command.service != name or command.is_exec:
            return False
        profiles = set(self.model.services[name].get("profiles", ()))
        is_enabled = not profiles or not profiles.isdisjoint(self._options.profiles)
        return command.is_whole_service or not is_enabled

    def _list_container_configs(self) -> dict[str, ServiceConfig]:
        """Return the services that get a container, including that of the command."""
        configs = dict(self._configs)
        if self._command:
            name = self._command.service
            # The command always gets the clients' network; see `_list_command_ports`.
            configs.setdefault(name, {**self.model.services[name], "network_mode": "bridge"})
        return configs

    def _check_names(self) -> Iterator[OptionError]:
        """Yield an error for each unknown service that the plan names."""
        known = set(self.model.services)
        for index, name in enumerate(self._options.exclude):
            if name not in known:
                yield _unknown_service_error(("exclude", index), name, known)

    def _check_services(self) -> Iterator[OptionError]:
        """Yield the errors of the services that are selected."""
        options = self._options
        known = {*self._service_of, *self._service_of.values()}
        configs = self._list_container_configs()
        for name, service in options.services.items():
            if name not in (*known, *configs, *options.exclude):
                yield _unknown_service_error(("services", name), name, known)
            for other in self._list_plan_dependencies(service):
                if other not in known:
                    yield _unknown_service_error(("services", name, "depends_on"), other, known)
            if isinstance(service, ContainerService) and service.login:
                logins = find_project_logins(self.model)
                if service.login not in logins:
                    message = (
                        f"{service.login} has no login: {suggest_spelling(service.login, logins)}"
                    )
                    yield OptionError(("services", name, "login"), message, OptionCode.UNKNOWN_NAME)

        counts = Counter(node for nodes in self._nodes.values() for node in nodes)
        duplicates = [node for node, count in counts.items() if count > 1]
        for node in duplicates:
            members = " and ".join(name for name, nodes in self._nodes.items() if node in nodes)
            message = f"the services {members} would both have a node named {node}; rename one"
            yield OptionError(("compose",), message, OptionCode.CONFLICT)
        yield from self._check_stub_hosts()

        hosts = isolation.list_host_names(self.model)
        hosts |= {host for stub in self._stubs.values() for host in stub.host_names}
        for name, config in configs.items():
            yield from isolation.check_isolation(name, config, self.model)
            allowed = [*options.allow_external, *self._get_additions(name).environment]
            yield from isolation.check_variables(
                name, get_environment(config), {*hosts, *known, *counts}, allowed
            )

    def _check_stub_hosts(self) -> Iterator[OptionError]:
        """Yield an error for each host name of a stub that would also lead somewhere else."""
        earlier: set[str] = set()
        for name, stub in self._stubs.items():
            for host in stub.host_names:
                if host in earlier:
                    continue
                if conflict := next(self._describe_other_uses(host, name), ""):
                    message = f"{host} is also {conflict}; remove it from one of them"
                    yield OptionError(("services", name, "hosts"), message, OptionCode.CONFLICT)
            earlier.update(stub.host_names)

    def _describe_other_uses(self, host: str, stub: str) -> Iterator[str]:
        for member in (*self._configs, *self._stubs):
            if member == stub:
                continue
            for replica, node in enumerate(self._nodes[member], 1):
                identity = self._derive_identity(member, node, replica)
                if host in map(str.lower, identity.aliases):
                    yield f"a name of the service {member}"
                if any(entry.lower().startswith(f"{host}:") for entry in identity.extra_hosts):
                    yield f"in the `extra_hosts` of the service {member}"

    def _find_plan_key(self, member: str) -> str:
        """Return the key in the plan's `services` that applies to a member, if any does."""
        return member if member in self._options.services else self._service_of.get(member, member)

    def _get_additions(self, member: str) -> ContainerService:
        additions = self._options.services.get(self._find_plan_key(member))
        return additions if isinstance(additions, ContainerService) else ContainerService()

    def _is_job(self, member: str) -> bool:
        if (oneshot := self._get_additions(member).oneshot) is not None:
            return oneshot
        return self.model.is_awaited(member, "service_completed_successfully")

    def _list_members(self, service: str) -> list[str]:
        """Return the members that a name of the plan stands for."""
        return [name for name, owner in self._service_of.items() if service in (name, owner)]

    def _find_endpoint(self, member: str) -> Endpoint:
        config = self.model.services.get(member, {})
        additions = self._get_additions(member)
        login = find_project_logins(self.model)[additions.login] if additions.login else None
        config = _add_environment(config, additions.environment)
        found = find_endpoint(config, self.model, additions.protocol or "", login)
        if stub := self._stubs.get(member):
            return Endpoint(_list_stub_ports(stub, found.ports))
        if additions.port == "none" or self._service_of[member] in self.jobs:
            return Endpoint()

        chosen = [additions.port] if additions.port else []
        ports = tuple(dict.fromkeys((*chosen, *found.ports)))
        return Endpoint(ports, additions.url or found.url, found.server)

    def build_adapters(self) -> dict[str, ExternalSystem]:
        """Create the adapter of each service and job. Raises OptionErrors."""
        nodes: dict[str, list[NodeId]] = {}
        for member, service in self._service_of.items():
            nodes.setdefault(service, []).extend(self._nodes[member])
        has_tls_stub = any(stub.tls or stub.hosts for stub in self._stubs.values())
        placeholders = empty_placeholders(
            {service: members for service, members in nodes.items() if service not in self.jobs},
            [CA_FILE_PLACEHOLDER] if has_tls_stub else [],
        )

        adapters: dict[str, ExternalSystem] = {}
        errors: list[OptionError] = []
        for service in nodes:
            if service in self.requests:
                continue
            member = self._list_members(service)[0]
            with collect_errors(errors, "services", self._find_plan_key(member)):
                adapters[service] = (
                    self._build_stub(member)
                    if member in self._stubs
                    else self._build_program(member, nodes[service], placeholders)
                )
        raise_errors(errors)
        return adapters

    def _build_stub(self, member: str) -> StubSystem:
        errors: list[OptionError] = []
        with collect_errors(errors, "stub"):
            stub = StubSystem(self._service_of[member], self._stubs[member])
        raise_errors(errors)
        stub.nodes = self._nodes[member]
        if stub.tls and not re.fullmatch(CERTIFIABLE_HOST, stub.nodes[0]):
            message = f"a certificate cannot have the host name {stub.nodes[0]}; rename the service"
            raise OptionError(("tls",), message, OptionCode.UNSUPPORTED)
        stub.assign_ports(_name_ports(self._find_endpoint(member).ports))
        return stub

    def _build_program(
        self, member: str, nodes: Sequence[NodeId], placeholders: Mapping[str, str]
    ) -> ContainerProgram:
        """Create the adapter of a service from its first member."""
        config = self._configs[member]
        additions = self._get_additions(member)
        endpoint = self._find_endpoint(member)
        raise_errors(check_placeholders(("environment",), additions.environment, placeholders))
        if not endpoint.ports and (additions.client or additions.etcd):
            message = "required, because the Compose file does not say where the service listens"
            raise OptionError(("port",), message, OptionCode.MISSING_KEY)

        policies = (additions.restart, find_restart_policy(config), self._options.restart)
        options = ProgramOptions(
            command=[self._service_of[member]],
            url=endpoint.url,
            certificate=additions.certificate,
            restart=next(policy for policy in policies if policy is not None),
            startup_timeout=additions.startup_timeout or _estimate_startup_timeout(config),
            timeout=self._options.timeout,
            healthcheck=additions.healthcheck,
            post_start=_convert_to_step(additions.post_start),
            client=additions.client,
            role=additions.role,
            dump=additions.dump,
        )

        if additions.etcd is None:
            program = ContainerProgram(nodes, options, endpoint, placeholders)
        else:
            program = etcd = EtcdContainers(nodes, options, endpoint, placeholders)
            client = additions.etcd
            etcd.use_client(
                EtcdOptions(read_mode=client.read_mode, lock_timeout=client.lock_timeout)
            )

        is_worker = not endpoint.ports and bool(config.get("depends_on"))
        program.node_settings = replace(program.node_settings, connects_at_startup=is_worker)
        return program

    @staticmethod
    def _list_plan_dependencies(service: object) -> list[str]:
        names = getattr(service, "depends_on", None) or ()
        return [names] if isinstance(names, str) else list(names)

    def _list_dependencies(self, member: str) -> dict[str, StartCondition]:
        """Return the members that must be started or ready before a member starts."""
        if member in self._stubs:
            return {}
        dependencies = dict.fromkeys(self._stubs, StartCondition.READY)
        for other, edge in self._configs.get(member, {}).get("depends_on", {}).items():
            if other in self._service_of:
                is_started = edge.get("condition") == "service_started"
                is_running = self._service_of[other] not in self.jobs
                dependencies[other] = (
                    StartCondition.STARTED if is_started and is_running else StartCondition.READY
                )

        additions = self._options.services.get(self._find_plan_key(member))
        for name in self._list_plan_dependencies(additions):
            dependencies |= dict.fromkeys(self._list_members(name), StartCondition.READY)
        return dependencies

    def list_start_groups(self) -> list[list[str]]:
        """Return the services in groups that start after each other. Raises OptionError."""
        sorter = TopologicalSorter(
            {member: self._list_dependencies(member) for member in self._service_of}
        )
        try:
            sorter.prepare()
        except CycleError as error:
            message = f"the dependencies form a cycle: {' -> '.join(error.args[1][::-1])}"
            raise OptionError(("services",), message, OptionCode.CONFLICT) from None

        depths: dict[str, int] = {}
        depth = 0
        while sorter.is_active():
            ready = sorter.get_ready()
            depths |= {self._service_of[member]: depth for member in ready}
            sorter.done(*ready)
            depth += 1
        return [[name for name in depths if depths[name] == index] for index in range(depth)]

    def _list_published_ports(
        self, ports: Mapping[NodeId, Mapping[str, int]]
    ) -> Iterator[tuple[int, tuple[NodeId, str]]]:
        """Yield each port that the Compose file publishes, with its node and that port's name."""
        for member, (node, *_) in self._nodes.items():
            names = {number: name for name, number in ports.get(node, {}).items()}
            for entry in self.model.services.get(member, {}).get("ports", ()):
                first = str(entry.get("published", "")).partition("-")[0]
                if first.isdigit() and int(first) and entry["target"] in names:
                    yield int(first), (node, names[entry["target"]])

    def _list_command_ports(
        self, ports: Mapping[NodeId, Mapping[str, int]]
    ) -> Iterator[tuple[int, tuple[NodeId, str]]]:
        """Yield the ports that the command would find on localhost if Compose ran it."""
        if self._command is None:
            return
        mode = self.model.services[self._command.service].get("network_mode", "")
        if self._command.is_exec:
            mode = f"service:{self._command.service}"
        if mode == "host":
            yield from self._list_published_ports(ports)
        elif mode.startswith("service:"):
            for node in self._nodes.get(mode.removeprefix("service:"), ())[:1]:
                for name, port in ports.get(node, {}).items():
                    yield port, (node, name)

    def derive_project(self, system: ServiceGroup) -> ContainerProject:
        """Return the containers of `system`, whose adapters came from this layout."""
        addresses = {
            node: NodeAddress(node, node, system.service_of(node).node_settings.ports)
            for nodes in system.services.values()
            for node in nodes
        }
        urls = system.url_placeholders(addresses)

        containers: dict[NodeId, ContainerSpec] = {}
        identities: dict[NodeId, NetworkIdentity] = {}
        ports: dict[NodeId, Mapping[str, int]] = {}
        for member, nodes in self._nodes.items():
            for replica, node in enumerate(nodes, 1):
                if member in self._configs:
                    containers[node] = self._derive_container(member, node, urls)
                if node in addresses:
                    identities[node] = self._derive_identity(member, node, replica)
                    ports[node] = _name_ports(self._find_endpoint(member).ports)
        if self._command:
            containers[COMMAND_CONTAINER] = self._derive_command_container(self._command, urls)

        builds = isolation.derive_builds(self.model, self._list_container_configs())
        return ContainerProject(
            containers=containers,
            identities=identities,
            ports=ports,
            published_ports=dict(self._list_published_ports(ports)),
            command_ports=dict(self._list_command_ports(ports)),
            dependencies={
                node: {
                    other: condition
                    for name, condition in self._list_dependencies(member).items()
                    for other in self._nodes[name]
                }
                for member, nodes in self._nodes.items()
                for node in nodes
            },
            builds=builds,
            build_secrets=isolation.derive_build_secrets(self.model, builds.values()),
            files=isolation.list_inline_files(self.model),
            restart_limits={
                node: find_restart_limits(config)
                for member, config in self._configs.items()
                if self._get_additions(member).restart is None
                for node in self._nodes[member]
            },
            memory_volumes=isolation.list_memory_volumes(self.model),
            volume_size=self._options.volume_size_mb * 1_000_000,
            stub_hosts={
                self._nodes[name][0]: StubHosts(name, stub.host_names)
                for name, stub in self._stubs.items()
                if stub.hosts
            },
            has_external_network=self._options.external_network,
            ignored_variables=self.model.ignored_variables,
        )

    def _derive_container(
        self, member: str, node: NodeId, urls: Mapping[str, str]
    ) -> ContainerSpec:
        container = isolation.derive_container(member, node, self.model)
        templates = self._get_additions(member).environment
        variables = {name: render_text(template, urls) for name, template in templates.items()}
        return replace(container, config=_add_environment(container.config, variables))

    def _derive_command_container(
        self, command: ServiceCommand, urls: Mapping[str, str]
    ) -> ContainerSpec:
        """Return a separate container even for `exec`, so that a crash does not end the test."""
        volume_owner = COMMAND_CONTAINER
        if command.is_exec and command.service in self._nodes:
            volume_owner = self._nodes[command.service][0]
        container = self._derive_container(command.service, volume_owner, urls)
        config = dict(_add_environment(container.config, command.environment))
        for key, value in command.overrides.items():
            config[key] = escape(value) if isinstance(value, str) else list(map(escape, value))
        # Test runners wait for input if they have a terminal.
        return replace(container, config=config | {"tty": False, "stdin_open": False})

    def _derive_identity(self, member: str, node: NodeId, replica: int) -> NetworkIdentity:
        if member in self.model.services:
            identity = isolation.derive_identity(member, node, replica, self.model)
        else:
            identity = NetworkIdentity(hostname=node.replace("_", "-"), aliases=(member, node))
        hosts = self._stubs[member].host_names if member in self._stubs else ()
        return replace(identity, aliases=tuple(dict.fromkeys((*identity.aliases, *hosts))))


def _unknown_service_error(path: OptionPath, name: str, known: set[str]) -> OptionError:
    message = (
        f"there is no service {name!r} in the enabled profiles: {suggest_spelling(name, known)}"
    )
    return OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _list_stub_ports(stub: StubService, declared: Sequence[int]) -> tuple[int, ...]:
    """Return the ports of a stub that replaces a service with the `declared` ports."""
    if stub.stub == "smtp":
        # A mail catcher has a web interface too, and often publishes only that port.
        candidates = [port for port in declared if port in COMMON_SMTP_PORTS]
        candidates.append(SMTP_STUB_PORTS[stub.tls])
    else:
        candidates = [*declared, HTTP_STUB_PORTS[stub.tls]]
    return tuple(dict.fromkeys((candidates[0], *stub.host_ports)))


def _name_ports(ports: Sequence[int]) -> dict[str, int]:
    """Name the first port `CLIENT_PORT`, and each other port after its number."""
    return {
        (CLIENT_PORT if index == 0 else f"port{port}"): port for index, port in enumerate(ports)
    }


def _add_environment(config: ServiceConfig, variables: Mapping[str, str]) -> ServiceConfig:
    added = {name: escape(value) for name, value in variables.items()}
    return {**config, "environment": {**(config.get("environment") or {}), **added}}


def count_replicas(config: ServiceConfig) -> int:
    """Return the number of containers that Compose starts for a service."""
    deploy: dict[str, int] = config.get("deploy") or {}
    return deploy.get("replicas", int(config.get("scale", 1)))


def find_restart_policy(config: ServiceConfig) -> bool | None:
    """Return whether Compose restarts a service that fails, or None if the file does not say."""
    deployed = ((config.get("deploy") or {}).get("restart_policy") or {}).get("condition")
    policy = config.get("restart") or deployed
    return None if policy is None else policy not in ("no", "none")


def find_restart_limits(config: ServiceConfig) -> RestartLimits:
    """Return the limits of a service's restart policy.

    >>> find_restart_limits({"restart": "on-failure:3"})
    RestartLimits(only_on_failure=True, max_restarts=3)
    """
    deployed = (config.get("deploy") or {}).get("restart_policy") or {}
    condition, _, count = (config.get("restart") or "").partition(":")
    if not condition:
        condition = deployed.get("condition")
        count = deployed.get("max_attempts")
    return RestartLimits(only_on_failure=condition == "on-failure", max_restarts=int(count or 0))


def _estimate_startup_timeout(config: ServiceConfig) -> int:
    """Return how long Compose waits for a service to become healthy, but at least a minimum.

    >>> check = {"start_period": "1m30s", "interval": "10s", "retries": 5}
    >>> _estimate_startup_timeout({"healthcheck": check}) // SECOND
    140
    """
    check = config.get("healthcheck") or {}
    start_period_s, interval_s = (
        parse_seconds(check.get(key, "")) for key in ("start_period", "interval")
    )
    budget_s = start_period_s + check.get("retries", 3) * interval_s
    return max(MIN_STARTUP_TIMEOUT, round(budget_s * SECOND))


def _convert_to_step(step: HttpRequest | CommandArgv | None) -> ClusterSteps:
    return ClusterStep(**asdict(step)) if isinstance(step, HttpRequest) else list(step or ())
