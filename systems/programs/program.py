"""The system `program`: any program, described entirely by the plan (docs/programs.md).

Strings in its options may contain placeholders. A node has `{node}` (n1), `{number}` (1), `{data}`
(a directory that survives a kill), `{index}` (0), `{cwd}`, `{address}`, and the name of each port
that it must listen on (`{client}`). Other nodes reach it at `{public_client}` and so on, where a
relay can cut the link.
`{peers}` lists the other nodes and `{members}` all nodes, each written as `peer_format` and joined
by `peer_separator`; `{n1}` is a single node. An argument that contains `{each_peer}` or
`{each_member}` is repeated for each node. Double braces escape a placeholder: `{{key}}`.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import chain, count, pairwise
from pathlib import Path
from typing import Any

import msgspec

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.json_path import parse_body, select_path
from weaklink.harness.base.options import OptionCode, OptionError, collect_errors, raise_errors
from weaklink.harness.clients.http import render_request
from weaklink.harness.clients.http_transport import NodeHttpConnection, verify_certificate
from weaklink.harness.clients.kafka import KAFKA_LIBRARY
from weaklink.harness.clients.request_rendering import (
    check_placeholders,
    format_text,
    node_placeholders,
    render_text,
)
from weaklink.harness.clients.requests import CommandArgv, HttpRequest
from weaklink.harness.drivers.live.platforms.capability_probe import (
    is_installed,
    python_path_variables,
)
from weaklink.harness.drivers.live.processes.child_env import add_package_paths
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import (
    ClusterContext,
    SupportsBackup,
    SupportsFormation,
    SupportsLeadershipTransfer,
    SupportsMaintenance,
    SupportsMembership,
    SupportsRoles,
    SupportsStartHook,
    SupportsStateDump,
)
from weaklink.harness.interfaces.external_settings import (
    ClientSettings,
    ExternalCapabilities,
    HostRequirement,
    NodeSettings,
    SimulationSupport,
)
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    ExternalSystem,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.plan.env_files import EnvironmentSources, load_environment
from weaklink.nemesis.actions import ADD_NODE, MAINTENANCE, REMOVE_NODE, TRANSFER, Role
from weaklink.nemesis.tolerance import (
    DURABILITY_FAULTS,
    NOT_DURABLE,
    STOPPED_NODE_CANNOT_LEAVE,
    STOPPED_NODE_REMOVALS,
)
from weaklink.systems.databases.bootstrap import BootstrapTasks
from weaklink.systems.databases.sql.client import LEADER, SqlClientFactory
from weaklink.systems.databases.sql.session import make_setup_error
from weaklink.systems.programs import program_operations as operations
from weaklink.systems.programs.client_config import (
    find_defined_operations,
    find_keyless_operations,
    find_value_operations,
    make_client_factory,
)
from weaklink.systems.programs.cluster_steps import ClusterStep
from weaklink.systems.programs.command_files import (
    list_absolute_programs,
    list_named_files,
    list_named_modules,
    resolve_file_paths,
)
from weaklink.systems.programs.commands import run_local_command
from weaklink.systems.programs.fixed_addresses import (
    are_distinct,
    assign_fixed_ports,
    check_hostnames,
)
from weaklink.systems.programs.node_lists import MEMBERS, PEERS
from weaklink.systems.programs.placeholders import (
    NAME_PLACEHOLDER,
    NodePlaceholders,
    PlaceholderValues,
    list_port_placeholders,
    render_argv,
)
from weaklink.systems.programs.program_grpc import ProgramGrpc
from weaklink.systems.programs.program_operations import ProgramOperations, StepRefusedError
from weaklink.systems.programs.program_options import (
    DumpOptions,
    GrpcCallOptions,
    HealthcheckOptions,
    ProgramOptions,
    RoleOptions,
)
from weaklink.systems.programs.program_validation import (
    check_node_references,
    check_shared_files,
    check_standalone,
    check_templates,
)
from weaklink.systems.programs.python_detection import starts_python

_SCRIPT_SUFFIXES = (".py", ".js", ".mjs", ".ts", ".rb", ".pl", ".php", ".lua", ".sh", ".jar")
# These tell a node the port on which it must listen.
_PORT_PLACEHOLDER = re.compile(r"\{(client|n\d+)\}")
_PUBLIC_ADDRESS_PLACEHOLDER = re.compile(rb"\{(public_\w+|members|each_member)\}")
_FIRST_PORT = 7000
# Starting a process costs much more than an HTTP request.
_ROLE_COMMAND_TIMEOUT_S = 5.0
_ROLE_COMMAND_INTERVAL_S = 1.0
_QUERY_TIMEOUT_S = 1.0  # Of a health check, a query for a role, and a dump.


class ProgramSystem(ExternalSystem):
    """Nodes that a command starts, with clients whose requests the plan describes.

    Args:
        nodes: The number of nodes, or their names.
        options: The program's description.
        service_placeholders: For a program that is one of several services, the placeholders of all
            services. Such a program needs no clients, and need not listen on a port.
        fixed_ports: The named ports of a program that does not get them from placeholders.
        service_name: The name of the service that the program is, if any.

    Raises:
        OptionErrors: If the options refer to unknown placeholders or nodes.
    """

    is_database = False  # Whether it was recognized as a database or a broker.

    def __init__(
        self,
        nodes: int | Sequence[NodeId],
        options: ProgramOptions,
        service_placeholders: Mapping[str, str] | None = None,
        fixed_ports: Mapping[str, int] | None = None,
        service_name: str = "",
    ) -> None:
        super().__init__(nodes)
        self._options = options
        client = options.client
        self._files = options.files or {}
        self._environment = options.environment or {}
        self._healthcheck = options.healthcheck or HealthcheckOptions()
        self._uses_https = options.url.lower().startswith("https://")
        self._bootstrap_tasks = BootstrapTasks()
        self._is_restored = False
        self._listen_addresses: dict[NodeId, NodeAddress] = {}
        self._client_addresses: NodeAddresses = {}
        self._ready_nodes: dict[NodeId, NodeAddress] = {}
        self._leader_epochs: dict[NodeId, int] = {}  # The latest report is last.
        self._formed_cluster: ClusterContext | None = None
        # The client factory shares this mapping, into which captured values are filled later.
        self._client_headers = dict(client.headers) if client else {}
        if client:
            client = msgspec.structs.replace(client, headers=self._client_headers)
        self._node_environments: dict[NodeId, Mapping[str, str]] = {}
        self._cwd = os.path.realpath(options.cwd) if options.cwd else ""

        argv = [str(arg) for arg in options.command]
        setup = (str(arg) for command in options.init_commands for arg in command)
        texts = (*argv, *self._files.values(), *self._environment.values(), *setup)
        errors: list[OptionError] = []
        self._stated_ports: Mapping[NodeId, Mapping[str, int]] = {}
        with collect_errors(errors):
            self._stated_ports = assign_fixed_ports(options.ports, self.nodes)
        has_own_ports = bool(fixed_ports) or isinstance(options.ports, Mapping)
        is_told_port = any(map(_PORT_PLACEHOLDER.search, texts))
        listing_names = self._list_names_with_own_address(service_name)
        is_listed = any(f"{{{name}}}" in text for name in listing_names for text in texts)
        self._finds_port_in_list = is_listed and not is_told_port
        listens = has_own_ports or is_told_port or is_listed
        is_worker = not listens and service_placeholders is not None
        ports = {} if is_worker else dict(zip(options.ports, count(_FIRST_PORT), strict=False))
        ports = dict(fixed_ports or ports)
        self._placeholders = NodePlaceholders(
            self.nodes,
            "{node}" if is_worker else options.peer_format,
            options.peer_separator,
            options.bootstrap_node,
            options.per_node,
            options.lists,
            self._cwd,
            runs_in_data_directory=options.runs_in_data_directory,
        )
        self._placeholders.service_placeholders = service_placeholders or {}
        self._operations = ProgramOperations(
            options, self.nodes, self._placeholders, self._send_step, lambda: self.cluster_values
        )
        self._grpc = ProgramGrpc(options, self._operations.locate_steps(), self._client_headers)
        errors += check_templates(options, self.nodes, ports, self._placeholders, self._operations)
        errors += check_node_references(options, self.nodes)
        errors += check_shared_files(options, self.nodes, self._placeholders)
        errors += self._grpc.find_errors()
        with collect_errors(errors):
            self._placeholders.hostnames = self._name_hosts()
        if options.certificate and not (self._uses_https and ports):
            message = 'applies only to a server with `url: "https://{address}:{client}"`'
            errors.append(OptionError(("certificate",), message, OptionCode.CONFLICT))
        if service_placeholders is None:
            errors += check_standalone(options, listens=listens)
        raise_errors(errors)

        self._client_factory = (
            make_client_factory(
                client,
                self._resolve_node,
                options.packages,
                self._grpc.load_schema,
                self._list_nodes,
            )
            if client
            else None
        )
        self._sql = SqlClientFactory(client.sql) if client and client.sql else None
        self._command = self._resolve_command(argv)
        # In `cwd`, an earlier step may build the script.
        self._missing_script = "" if self._cwd else _find_missing_script(argv, self._files)
        self.name = _infer_program_name(argv, self._command, self._cwd)
        self.supports = self._client_factory.supports if self._client_factory else frozenset()
        self.roles = options.role.roles if options.role else frozenset()
        uses_services = bool(options.host_services) or any(
            f"{{{name}}}" in text for name in service_placeholders or () for text in texts
        )
        uses_services |= any(entry.of not in (MEMBERS, PEERS) for entry in options.lists.values())
        self._declare_settings(ports, connects=is_worker and uses_services)

    def _list_names_with_own_address(self, service_name: str) -> list[str]:
        """Return the placeholders in which a node can find its own address among others."""
        lists = self._options.lists
        names = [MEMBERS, "each_member"]
        names += [name for name in lists if lists[name].of in (MEMBERS, service_name)]
        if service_name:
            names += list_port_placeholders(service_name, self.nodes)
        return names

    def _name_hosts(self) -> dict[NodeId, str]:
        """Return each node's host name, or {} without `hostname`. Raises OptionErrors."""
        template = self._options.hostname
        if not template:
            return {}
        identities = {node: self._placeholders.describe_identity(node) for node in self.nodes}
        raise_errors(check_placeholders(("hostname",), template, identities[self.nodes[0]]))
        hostnames = {node: render_text(template, identities[node]) for node in self.nodes}
        raise_errors(check_hostnames(hostnames))
        return hostnames

    def _declare_settings(self, ports: Mapping[str, int], *, connects: bool) -> None:
        """Derive from the plan's options how the harness must run and contact the program.

        This sets the attributes `capabilities`, `node_settings` and `client_settings`. `ports` maps
        the name of each port that a node listens on to its default number. `connects` says whether
        the program is a worker that uses another service.
        """
        options = self._options
        # Nodes can be identified by address only if each is given the address that its peers use.
        knows_address = _PUBLIC_ADDRESS_PLACEHOLDER.search(msgspec.json.encode(options))
        formats = [str(entry.format) for entry in options.lists.values() if entry.of == MEMBERS]
        if knows_address:
            formats.append(options.peer_format)
        members_remove_themselves = self._operations.asks_target_to_leave()
        impossible_faults = STOPPED_NODE_REMOVALS if members_remove_themselves else ()
        excluded_faults = dict.fromkeys(impossible_faults, STOPPED_NODE_CANNOT_LEAVE)
        if not options.durable:
            excluded_faults |= dict.fromkeys(DURABILITY_FAULTS, NOT_DURABLE)
        self.capabilities = ExternalCapabilities(
            is_durable=options.durable,
            reads_anywhere=True,
            supports_relays=True,  # Nodes learn their peers' addresses from the command.
            supports_peer_aliases=all(map(NAME_PLACEHOLDER.search, formats)),
            has_terms=True,
            isolation_level=self._sql.isolation_level if self._sql else "",
            # grpcio has its own threads and sockets.
            simulation=SimulationSupport.NONE if self._grpc.library else SimulationSupport.PYTHON,
            maintenance_tasks=tuple(options.maintenance),
            members_remove_themselves=members_remove_themselves,
            excluded_faults=excluded_faults,
            enabling_options={
                ADD_NODE: "the program's `membership`",
                REMOVE_NODE: "the program's `membership`",
                TRANSFER: "the program's `transfer`, and a `role` with a leader,",
                MAINTENANCE: "the program's `maintenance`",
            },
        )

        has_bootstrap_node = options.join or options.bootstrap_command
        commands = (self._command, self._resolve_command(options.bootstrap_command))
        programs = [command[0] for command in commands if command]
        cwd_programs = [program for program in programs if self._cwd and "/" in program]
        self.node_settings = NodeSettings(
            requirements=tuple(
                HostRequirement(program) for program in programs if program not in cwd_programs
            ),
            backup_requirements=tuple(
                HostRequirement(program)
                for command in (options.backup, options.restore)
                for program in resolve_file_paths(command[:1])
                if "{" not in program
            ),
            packages=tuple(options.packages),
            ports=ports,
            fixed_ports=self._stated_ports,
            hostnames=self._placeholders.hostnames,
            bootstrap_node=options.bootstrap_node or (self.nodes[0] if has_bootstrap_node else ""),
            ready_log_pattern=render_text(self._healthcheck.log, {}),
            ready_request=self._healthcheck.describe_request(),
            connects_at_startup=connects and not self._healthcheck.command,
            startup_timeout_s=options.startup_timeout / SECOND,
            admin_timeout_s=options.admin_timeout / SECOND,
            stop_signal=options.stop_signal,
            restart_on_exit=options.restart in ("always", True),
            run_as_non_root=options.run_as_non_root or bool(self._sql),  # SQL servers refuse root.
            share_localhost=are_distinct(self._stated_ports),
            host_services=tuple(options.host_services),
            cwd=self._cwd,
            runs_in_data_directory=options.runs_in_data_directory,
            cwd_programs=tuple(str(Path(self._cwd, program)) for program in cwd_programs),
            absolute_programs=tuple(
                list_absolute_programs([*options.command, *options.bootstrap_command])
            ),
            uploads=self._list_uploads(),
            uses_https=self._uses_https,
        )
        if options.role and options.role.command:
            self.node_settings = msgspec.structs.replace(
                self.node_settings,
                role_timeout_s=_ROLE_COMMAND_TIMEOUT_S,
                role_interval_s=_ROLE_COMMAND_INTERVAL_S,
            )

        factory = self._client_factory
        client = options.client
        library = self._sql.library if self._sql else self._grpc.library
        if client and client.kafka:
            library = KAFKA_LIBRARY
        self.client_settings = ClientSettings(
            library=library,
            read_operations=factory.read_operations if factory else frozenset(),
            value_operations=find_value_operations(client) if client else frozenset(),
            keyless_operations=find_keyless_operations(client) if client else frozenset(),
            user_defined_operations=find_defined_operations(client) if client else frozenset(),
            timeout=options.timeout,
            slow_start=bool(client and client.command),
        )

    def find_file_errors(self) -> Iterator[OptionError]:
        """Yield the errors in the program's `protos`, and in the calls that do not fit them."""
        return self._grpc.find_file_errors()

    def _resolve_command(
        self, command: Sequence[str | int], upload_directory: str = ""
    ) -> list[str]:
        """Return a command with paths that are valid in the node's working directory."""
        if self._cwd:
            return list(map(str, command))
        return resolve_file_paths(command, self._files, upload_directory)

    def _list_uploads(self) -> tuple[str, ...]:
        """Return the local files and modules in the commands that run on a node's host."""
        options = self._options
        paths = list_named_files([*options.backup, *options.restore])
        commands = [options.command, options.bootstrap_command, *options.init_commands]
        if options.membership:
            commands.append(options.membership.command)
        for command in (*commands, *self._operations.list_host_commands()):
            paths += list_named_files(command, self._files, self._cwd)
            paths += list_named_modules(command, self._cwd)
        return tuple(dict.fromkeys(paths))

    def _find_python_variables(self, node: NodeAddress, arguments: Sequence[str]) -> dict[str, str]:
        """Return the variables with which a node's commands find their Python modules."""
        if not node.upload_directory:
            return python_path_variables(arguments, has_cwd=bool(self._cwd))
        if self._cwd or not list_named_modules(arguments):
            return {"PYTHONPATH": ""}
        # The second entry serves commands that run on the controller with the node's environment.
        return {"PYTHONPATH": f"{node.upload_directory}{Path.cwd()}:{Path.cwd()}"}

    @cached_property
    def _environment_templates(self) -> Mapping[str, str]:
        """The variables from `env_file` and `environment`. Checking a saved run needs no files."""
        names = EnvironmentSources.__struct_fields__
        return load_environment(
            EnvironmentSources(**{name: getattr(self._options, name) for name in names})
        )

    def set_service_placeholders(
        self, placeholders: Mapping[str, str], nodes: Mapping[str, Sequence[NodeAddress]]
    ) -> None:
        """Set the values of placeholders such as `{db}`, and the addresses of each service's nodes.

        They apply to the nodes that are launched after this call.
        """
        self._placeholders.service_placeholders = placeholders
        self._placeholders.service_nodes = nodes

    def select_addresses(self, node: NodeAddress, addresses: NodeAddresses) -> NodeAddresses:
        """Return the addresses to tell `node`. If it listens at its own entry, that is no relay."""
        if self._finds_port_in_list and node.name in addresses:
            return {**addresses, node.name: node}
        return addresses

    def is_simulated_by_default(self) -> bool:
        """Return whether the command appears to start Python, which the simulator requires."""
        command = list(map(str, self._options.command))
        if "/" not in command[0] and not is_installed(command[0]):
            # Only `packages` can provide it. Otherwise it may be a tool such as `celery`.
            packages = self._options.packages
            if not packages or any(package.startswith("pypi:") for package in packages):
                return True
        return starts_python(command, self._files, self._cwd)

    def implements(self, protocol: type) -> bool:
        """Return whether this system implements an optional interface, such as `SupportsRoles`.

        Most are available only if the plan configures them.
        """
        configured: dict[type, object] = {
            SupportsBackup: self._options.backup and self._options.restore,
            SupportsRoles: self._options.role,
            SupportsStateDump: self._options.dump,
            SupportsFormation: self._options.form or self._options.join or self._options.post_start,
            SupportsStartHook: self._options.on_each_start,
            SupportsMembership: self._options.membership,
            SupportsLeadershipTransfer: self._options.transfer,
            SupportsMaintenance: self._options.maintenance,
        }
        return super().implements(protocol) and bool(configured.get(protocol, True))

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command, files and environment of a node, with placeholders filled in.

        Raises:
            InfrastructureError: If the command's script does not exist.
            UserError: If an `env_file` is invalid.
        """
        is_script_on_host = node.upload_directory and os.path.isabs(self._missing_script)
        if directory and self._missing_script and not is_script_on_host:
            raise InfrastructureError(
                f"cannot find {self._missing_script} in the working directory {Path.cwd()}",
                code=ErrorCode.DEPENDENCY_MISSING,
                program=self._missing_script,
            )
        self._placeholders.register_node(node, self.select_addresses(node, addresses), directory)
        placeholders = self._get_placeholders(node.name)
        self._listen_addresses[node.name] = node.to_public()

        def render_mapping(texts: Mapping[str, str]) -> dict[str, str]:
            return {
                render_text(name, placeholders): render_text(text, placeholders)
                for name, text in texts.items()
            }

        def render_command(command: Sequence[str | int]) -> tuple[str, ...]:
            resolved = self._resolve_command(command, node.upload_directory)
            return tuple(render_argv(resolved, placeholders))

        options = self._options
        if node.joins and options.membership:
            membership = options.membership
            command = render_command(
                [*(membership.command or options.command), *membership.extra_args]
            )
        elif options.bootstrap_command and node.name == self.node_settings.bootstrap_node:
            command = render_command(options.bootstrap_command)
        elif node.upload_directory:
            command = render_command(options.command)
        else:
            command = tuple(render_argv(self._command, placeholders))
        setup = tuple(map(render_command, options.init_commands))
        arguments = [*command, *chain.from_iterable(setup)]
        environment = render_mapping(self._environment_templates)
        self._node_environments[node.name] = environment
        self._bootstrap_tasks.forget(f"healthcheck {node.name}")  # It was for the last process.
        if directory:  # It is empty during validation, which must not run anything.
            environment = self._find_python_variables(node, arguments) | environment
        return LaunchSpec(command, render_mapping(self._files), environment, setup_commands=setup)

    def backup(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str, file: str
    ) -> Sequence[str]:
        """Return the plan's `backup` command, filled in to save the data of `node` to `file`."""
        return self._render_backup_command(self._options.backup, node, addresses, directory, file)

    def restore(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str, file: str
    ) -> Sequence[str]:
        """Return the plan's `restore` command, filled in to restore `node` from `file`."""
        return self._render_backup_command(self._options.restore, node, addresses, directory, file)

    def _render_backup_command(
        self,
        command: CommandArgv,
        node: NodeAddress,
        addresses: NodeAddresses,
        directory: str,
        file: str,
    ) -> Sequence[str]:
        """Fill in a backup or restore command for `node`, with `file` as `{backup}`."""
        placeholders = {
            **self._placeholders.register_node(node, addresses, directory),
            **self._operations.get_captured(node.name),
            "backup": file,
        }
        return render_argv(resolve_file_paths(command, (), node.upload_directory), placeholders)

    async def flush(self, node: NodeAddress) -> None:
        """Do nothing, because there is no general way to make a program save its data."""

    def export_state(self) -> None:
        """Return nothing, because the plan determines how the program starts."""

    def import_state(self, state: None) -> None:
        """Skip `post_start` and the SQL `setup`."""
        self._is_restored = True

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether the node passes its health check.

        The last node to become ready also runs `post_start` and the SQL `setup`.
        """
        options = self._options
        if options.certificate:
            path = render_text(options.certificate, self._get_placeholders(node.name))
            await verify_certificate(node, os.path.join(self._cwd, path))
        if self._healthcheck.get:
            await self._http_get(node, self._healthcheck.get)
        if self._healthcheck.call:
            await self._grpc_query(node, self._healthcheck)
        if not await self._poll_healthcheck_command(node):
            return False
        if self._grpc.library:  # A call that does not fit the schema must end the start.
            self._fill_in_headers()
            await self._grpc.load_schema(node)

        if self._is_restored:
            if self._sql and self._sql.node in ("", LEADER, node.name):
                await self._sql.check_login(node)
            return True

        receives_sql_clients = self._sql and self._sql.node in ("", LEADER, node.name)
        # Skip the login if there is a `post_start`, which may create the user.
        if self._sql and receives_sql_clients and not options.post_start:
            await self._sql.check_login(node)

        self._ready_nodes[node.name] = node
        if len(self._ready_nodes) < len(self.nodes):
            return True
        if options.post_start and not await self._poll_post_start():
            return False
        if not self._sql:
            return True
        setup = partial(self._run_sql_setup, self._sql)
        return await self._bootstrap_tasks.poll_task("client.sql.setup", setup)

    async def _poll_post_start(self) -> bool:
        try:
            return await self._bootstrap_tasks.poll_task("setup", self._run_post_start)
        except InfrastructureError as error:  # The node that became ready last is not at fault.
            raise error.with_context(node=self._get_leader() or self.nodes[0]) from None

    async def _run_post_start(self) -> None:
        cluster = self._formed_cluster
        if cluster and self._options.role and self._operations.names_leader(operations.POST_START):
            cluster = msgspec.structs.replace(cluster, leader=await self._ask_for_leader())
        await self._operations.run(operations.POST_START, self.nodes[0], cluster)

    async def _run_sql_setup(self, sql: SqlClientFactory) -> None:
        node = sql.node or self.nodes[0]
        if node == LEADER:
            node = await self._ask_for_leader()
        await sql.run_setup(self._listen_addresses[node])

    async def _ask_for_leader(self) -> NodeId:
        """Return the leader during the setup, when the driver does not poll the roles yet."""
        queries = map(self.role, self._ready_nodes.values())
        answers = await asyncio.gather(*queries, return_exceptions=True)
        if leader := self._get_leader():
            return leader
        message = f"no node reports being the leader: {', '.join(map(str, answers))}"
        raise make_setup_error(message, is_permanent=False)

    async def _poll_healthcheck_command(self, node: NodeAddress) -> bool:
        if not self._healthcheck.command:
            return True
        placeholders = self._get_placeholders(node.name, is_public=True)
        check = partial(self._run_command, node, self._healthcheck.command, placeholders)
        return await self._bootstrap_tasks.poll_task(f"healthcheck {node.name}", check)

    async def form_cluster(self, nodes: Sequence[NodeId], cluster: ClusterContext) -> None:
        """Run `form` for the first nodes, and `join` for each later one."""
        first = self.node_settings.bootstrap_node or self.nodes[0]
        self._formed_cluster = cluster = msgspec.structs.replace(cluster, contact=first)
        if first in nodes:
            await self._operations.run(operations.FORM, first, cluster)
        else:
            for node in nodes:
                await self._operations.run(operations.JOIN, node, cluster)

    async def on_start(self, node: NodeId, cluster: ClusterContext) -> None:
        """Run `on_each_start`."""
        await self._operations.run(operations.EACH_START, node, cluster)

    async def is_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether `membership.find` finds the node."""
        return await self._operations.find_member(node, cluster)

    async def remove_member(self, node: NodeId, cluster: ClusterContext) -> None:
        """Run `membership.leave`."""
        await self._operations.run(operations.LEAVE, node, cluster)

    async def prepare_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Run `membership.before_start`."""
        await self._operations.run(operations.BEFORE_START, node, cluster)

    async def finish_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Run `membership.after_start`, or else `join`."""
        await self._operations.run(operations.AFTER_START, node, cluster)

    async def transfer_leadership(self, node: NodeId, cluster: ClusterContext) -> None:
        """Run `transfer`."""
        await self._operations.run(operations.TRANSFER, node, cluster)

    async def run_maintenance(self, task: str, node: NodeId, cluster: ClusterContext) -> None:
        """Run the entry `task` of `maintenance`."""
        await self._operations.run(("maintenance", task), node, cluster)

    async def _send_step(
        self,
        step: ClusterStep,
        node: NodeId,
        values: PlaceholderValues,
        cluster: ClusterContext | None,
    ) -> str:
        """Perform a step at `node`, and return the response's body or the command's output."""
        address = (cluster.addresses if cluster else self._ready_nodes)[node]
        if step.command and step.node and cluster:
            command = self._resolve_command(step.command, cluster.peers[node].upload_directory)
            # The node may have started before the values in its variables were captured.
            variables = self._render_captured_variables(node)
            prefix = ["env", *map("=".join, variables.items())] if variables else []
            return await cluster.run(node, [*prefix, *render_argv(command, values)])
        if step.command:
            return await self._run_command(address, step.command, values)
        timeout_s = self.node_settings.admin_timeout_s
        if step.call:
            self._fill_in_headers()
            return await self._grpc.send_step(address, step, values, timeout_s)
        async with NodeHttpConnection(address, timeout_s, self._fill_in_headers()) as http:
            response = await http.request(**render_request(step, values))
        if not (response.is_success or step.handles_status(response.status_code)):
            body = truncate_middle(response.text.strip(), 300)
            raise StepRefusedError(f"{node} responded with status {response.status_code}: {body}")
        return response.text

    def _get_placeholders(self, node: NodeId, *, is_public: bool = False) -> PlaceholderValues:
        by_node = self._placeholders.public_by_node if is_public else self._placeholders.by_node
        return {**by_node[node], **self._operations.get_captured(node)}

    def _render_captured_variables(self, node: NodeId) -> dict[str, str]:
        """Return the node's environment variables that contain captured values."""
        return {
            variable: render_text(template, self._get_placeholders(node))
            for variable, template in self._environment.items()
            if any(f"{{{name}}}" in template for name in self._operations.captured_names)
        }

    async def _run_command(
        self, node: NodeAddress, template: CommandArgv, placeholders: PlaceholderValues
    ) -> str:
        command = self._render_command(node, template, placeholders)
        variables = {
            **self._node_environments[node.name],
            **self._render_captured_variables(node.name),
        }
        environment = add_package_paths(self._options.packages, command, variables)
        return await run_local_command(command, self._cwd, environment)

    def _render_command(
        self, node: NodeAddress, template: CommandArgv, placeholders: PlaceholderValues
    ) -> list[str]:
        """Return the command line that the controller runs to probe or set up `node`."""
        resolved = template if self._cwd else resolve_file_paths(template)
        return render_argv(resolved, placeholders)

    async def role(self, node: NodeAddress) -> Role | None:
        """Query the node for its role, or return None if the plan has no `role` section."""
        role = self._options.role
        if role is None:
            return None
        placeholders = self._get_placeholders(node.name)
        if role.command:
            public = self._get_placeholders(node.name, is_public=True)
            response, _ = parse_body(await self._run_command(node, role.command, public))
        else:
            response = await self._query(node, role)

        reported = select_path(response, render_text(role.name, placeholders))
        name = str(reported)
        if isinstance(reported, bool) and name not in role.names:
            name = name.lower()
        epoch = select_path(response, render_text(role.epoch, placeholders)) if role.epoch else 0
        names = {
            render_text(reported_name, placeholders): role_name
            for reported_name, role_name in role.names.items()
        }
        fallback = "follower" if role.reports_leader else name
        current = Role(names.get(name, fallback), int(epoch))
        self._leader_epochs.pop(node.name, None)
        if current.name == LEADER:
            self._leader_epochs[node.name] = current.epoch
        return current

    def _get_leader(self) -> NodeId:
        """Return the node that last reported leading the highest epoch, or "" if none leads.

        A leader that is down or paused never withdraws its claim, so the latest report wins.
        """
        epochs = self._leader_epochs
        return max(reversed(epochs), key=lambda node: epochs[node], default="")

    async def dump(self, node: NodeAddress) -> Any:
        """Fetch the node's state, or return None if the plan has no `dump` section."""
        dump = self._options.dump
        if dump is None:
            return None
        path = render_text(dump.value_path, self._get_placeholders(node.name))
        return select_path(await self._query(node, dump), path)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client of `node` that sends the requests in the plan's `client` section."""
        self._client_addresses = addresses
        self._fill_in_headers()
        assert self._client_factory is not None
        return await self._client_factory.open(addresses[node])

    def url(self, node: NodeAddress) -> str:
        """Return the URL at which other services reach `node`."""
        return render_text(self._options.url, node_placeholders(node))

    def _fill_in_headers(self) -> Mapping[str, str]:
        """Put the values captured so far into the headers of all requests, and return those."""
        client = self._options.client
        templates = client.headers if client else {}
        for header, text in templates.items():
            for name, value in self._operations.get_captured().items():
                text = text.replace(f"{{{name}}}", format_text(value))
            self._client_headers[header] = text.strip()
        return self._client_headers

    def _list_nodes(self) -> list[NodeAddress]:
        return [self._client_addresses[node] for node in self.nodes]

    def _resolve_node(self, name: str) -> NodeAddress | None:
        if self._sql and name == LEADER:
            return self._client_addresses.get(self._get_leader())
        return self._client_addresses.get(self._placeholders.resolve_node_id(name))

    async def _query(self, node: NodeAddress, query: RoleOptions | DumpOptions) -> Any:
        if query.call:
            return await self._grpc_query(node, query)
        return await self._http_get(node, query.get)

    async def _grpc_query(self, node: NodeAddress, query: GrpcCallOptions) -> Any:
        self._fill_in_headers()
        placeholders = self._get_placeholders(node.name)
        return await self._grpc.query(node, query, placeholders, _QUERY_TIMEOUT_S)

    async def _http_get(self, node: NodeAddress, path: str) -> Any:
        """GET `path` from `node`, and return the body: parsed if it is JSON, else as text."""
        request = render_request(HttpRequest(get=path), self._get_placeholders(node.name))
        async with NodeHttpConnection(node, _QUERY_TIMEOUT_S, self._fill_in_headers()) as http:
            response = await http.request(**request)
        response.raise_for_status()
        body, _ = parse_body(response.text, response.headers.get("content-type", ""))
        return "" if body is None else body


def _find_missing_script(command: Sequence[str], files: Collection[str]) -> str:
    """Return the script that `command` runs if that file does not exist, or else "".

    `files` names the files that the plan writes to each node's directory, which count as existing.
    An argument after an unknown option may be its value, so the program must check that itself.

    >>> _find_missing_script(["python3", "-u", "no/such.py"], ())
    'no/such.py'
    >>> _find_missing_script(["java", "-cp", "classes:lib/json.jar", "Main"], ())
    ''
    >>> _find_missing_script(["sh", "-c", "echo hello && sh no/such.sh"], ())
    ''
    """
    script = next((arg for arg in command[1:] if arg not in ("-u", "-jar")), "")
    is_path = Path(script).suffix in _SCRIPT_SUFFIXES and not re.search(r"^-|[\s{]", script)
    return script if is_path and script not in files and not os.path.isfile(script) else ""


def _infer_program_name(command: Sequence[str], resolved_command: Sequence[str], cwd: str) -> str:
    files = [arg for arg in resolved_command if os.path.isfile(os.path.join(cwd, arg))]
    modules = [arg for flag, arg in pairwise(command) if flag in ("-m", "-jar")]
    if modules and files == [resolved_command[0]]:  # That is only an interpreter of the project.
        files = []
    exec_targets = re.findall(r"\bexec ([\w./-]+)", " ".join(command))
    return Path((files or modules or exec_targets or resolved_command)[0]).stem
