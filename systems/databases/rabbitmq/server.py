"""An adapter for a RabbitMQ cluster with quorum, classic or mirrored queues.

Brokers look up each other's ports in epmd, the Erlang port mapper, which normally runs once per
host. Here each broker has a separate epmd, which exits with it. If all brokers share one address, a
broker queries only its own epmd, so the peers are registered there, with the ports of the relays
that can cut links.

The Erlang cookie and the clients' password are new for each run, so that other users of the machine
cannot write to the cluster.
"""

from __future__ import annotations

import contextlib
import logging
import shlex
import struct
import warnings
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, Self

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.options import OptionError, raise_errors
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_settings import (
    ClientLibrary,
    ClientSettings,
    ExternalCapabilities,
    HostRequirement,
    NodeSettings,
)
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.server_settings import ServerSetting, SettingReason
from weaklink.systems.databases.rabbitmq.client import RabbitMQClient
from weaklink.systems.databases.rabbitmq.guarantees import declare_rabbitmq
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions
from weaklink.systems.databases.rabbitmq.spellings import DEAD_LETTERING, STEPS
from weaklink.systems.databases.rabbitmq.tasks import TASKS, TOOLS, format_erlang_name, run_commands
from weaklink.systems.databases.server import (
    OBJECTS,
    BuiltInDatabase,
    ServerPackage,
    format_section,
    make_settings,
)
from weaklink.systems.databases.tasks import TaskContext

SERVER_PATH = "/usr/lib/rabbitmq/bin/rabbitmq-server"  # The wrapper on PATH needs a dedicated user.
BASH = HostRequirement("bash", "bash")
USER = "weaklink"
SILENCED_LOGGERS = ("aio_pika", "aiormq")  # Their errors are already in the history.
# Sections of the settings.
ERLANG = "erlang"
ENVIRONMENT = "environment"
# Since version 4.0, a quorum queue by default drops a message that has been delivered 20 times.
DELIVERY_LIMIT = 1_000_000

# Peers stay registered with epmd for as long as the connections are open.
START_SCRIPT = """umask 077
cp -f cookie data/.erlang.cookie && chmod 400 data/.erlang.cookie
epmd &
until epmd -names >/dev/null 2>&1; do sleep 0.1; done
for peer in "$@"; do
  exec {epmd}<>"/dev/tcp/${ERL_EPMD_ADDRESS:-127.0.0.1}/$ERL_EPMD_PORT" && printf "$peer" >&"$epmd"
done
exec "$0"
"""


class RabbitMQSystem(BuiltInDatabase[RabbitMQOptions]):
    """A cluster of RabbitMQ brokers whose queues all have the same type."""

    name = "rabbitmq"
    tasks = TASKS
    steps = STEPS
    server_package = ServerPackage("rabbitmq-server")
    supports = frozenset({"enqueue", "dequeue", "drain", "receive", "ack", "reject"})
    capabilities = ExternalCapabilities(reads_anywhere=True, supports_relays=True)
    node_settings = NodeSettings(
        requirements=(
            HostRequirement(SERVER_PATH, "rabbitmq-server"),
            BASH,
        ),
        ports={"client": 5672, "peer": 25672, "epmd": 4369},
        startup_timeout_s=180.0,  # Brokers start slowly on a busy machine.
        admin_timeout_s=90.0,  # Each command starts an Erlang runtime.
        # A broker's name contains its address, which must stay the same behind TCP relays.
        share_localhost=True,
        # Not Erlang's crash reports: a partition is enough to cause them.
        fatal_log_patterns=(r"leader_saw_\w+_in_same_term", "Segmentation fault"),
    )
    client_settings = ClientSettings(
        library=ClientLibrary("aio_pika", "aio-pika"), operation_timeouts={"drain": 60 * SECOND}
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: RabbitMQOptions = RabbitMQOptions()
    ) -> None:
        super().__init__(nodes, options)
        raise_errors(_find_invalid_commands(options.tasks))
        self.workload_queues: set[str] = set()
        self.capabilities = declare_rabbitmq(self.capabilities, options, len(self.nodes))
        self._server = SERVER_PATH
        if options.version:
            self._server = "rabbitmq-server"
            server = HostRequirement(self._server, conda="rabbitmq-server")
            self.node_settings = replace(self.node_settings, requirements=(server, BASH))
        self._started_nodes: set[NodeId] = set()  # The brokers that responded during startup.
        for library in SILENCED_LOGGERS:
            logging.getLogger(library).setLevel(logging.CRITICAL + 1)
        # The connections that the library tries to close after the run are already closed.
        for coroutine in ("Connection.close", "FutureStore.reject_all"):
            warnings.filterwarnings("ignore", f"coroutine '{coroutine}' was never awaited")

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and files that start RabbitMQ and its Erlang port mapper.

        Raises:
            UserError: If the peers know this broker by another address than its own.
        """
        if len(self.nodes) > 1 and addresses[node.name].address != node.address:
            raise UserError(
                "RabbitMQ's brokers can use TCP relays, which `reset` needs, only if they share "
                "127.0.0.1. Use `hosts: local`"
            )
        settings = self.resolve_settings(node, addresses, directory)
        peers = [peer for peer in addresses.values() if peer.name != node.name]
        local_peers = [] if _has_distinct_hosts(addresses) else peers
        lines = [f"{name} = {value}\n" for name, value in format_section(settings).items()]
        flags = [f"{name} {value}" for name, value in format_section(settings, ERLANG).items()]
        return LaunchSpec(
            (
                "bash",
                "-c",
                START_SCRIPT,
                self._server,
                *map(_encode_epmd_registration, local_peers),
            ),
            {
                "rabbitmq.conf": "".join(lines),
                "definitions.json": self._render_definitions(),
                "plugins": "[].",
                "cookie": self.password,
            },
            {**format_section(settings, ENVIRONMENT), "ERL_FLAGS": " ".join(flags)},
        )

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the settings of rabbitmq.conf, of the Erlang runtime and of the environment."""
        names = (*node.joins, node.name) if node.joins else self.nodes
        members = {
            f"cluster_formation.classic_config.nodes.{number}": format_erlang_name(addresses[name])
            for number, name in enumerate(names, 1)
        }
        yield from make_settings(
            SettingReason.ADDRESS,
            {
                "listeners.tcp.1": node.endpoint("client"),
                "cluster_formation.peer_discovery_backend": "classic_config",
                **members,
            },
        )
        definitions = f"{directory}/definitions.json"
        yield ServerSetting("load_definitions", definitions, SettingReason.CREDENTIALS)
        yield from make_settings(SettingReason.REQUIRED, {"log.console": True, "log.file": False})
        if not f"{self.options.version}.".startswith("3.8."):  # It has no colors, and rejects this.
            yield ServerSetting("log.console.use_colors", "off", SettingReason.REQUIRED)
        yield from self.option_setting(
            "partitions", "cluster_partition_handling", self.options.partitions, stock="ignore"
        )
        # The heartbeat requeues a lost client's unacknowledged messages quickly.
        yield from make_settings(
            SettingReason.TEST, {"heartbeat": 5, "vm_memory_high_watermark.absolute": "512MB"}
        )
        if self.options.queue == "mirrored":
            yield ServerSetting("policy", "mirrors", SettingReason.PLAN, OBJECTS)
        if len(self.nodes) > 1:
            markers = ", ".join(f"at-{name}" for name in self.nodes)
            yield ServerSetting("marker queues", markers, SettingReason.REQUIRED, OBJECTS)
        yield from self._runtime_settings(node, addresses, directory)

    def _runtime_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the flags of the Erlang runtime, and the environment variables."""
        # A second epmd would share the first one's port.
        yield ServerSetting("-start_epmd", False, SettingReason.REQUIRED, ERLANG)
        interface = f"{{{node.address.replace('.', ',')}}}"
        yield ServerSetting(
            "-kernel inet_dist_use_interface", interface, SettingReason.ADDRESS, ERLANG
        )
        yield from self.option_setting(
            "tick", "-kernel net_ticktime", self.options.tick, stock=60, section=ERLANG
        )
        if self.spellings.is_enabled(DEAD_LETTERING):  # By default, a retry takes three minutes.
            name = "-rabbit dead_letter_worker_publisher_confirm_timeout"
            yield ServerSetting(name, 2000, SettingReason.TEST, ERLANG)
        # Two schedulers, without busy waiting.
        yield from make_settings(SettingReason.TEST, {"+S": "2:2", "+sbwt": "none"}, ERLANG)
        # With distinct hosts, epmd must use the same port on all of them.
        epmd_node = addresses[self.nodes[0]] if _has_distinct_hosts(addresses) else node
        identity = {
            "ERL_EPMD_PORT": epmd_node.ports["epmd"],
            "ERL_EPMD_ADDRESS": node.address,
            "RABBITMQ_NODENAME": format_erlang_name(node),
            "RABBITMQ_USE_LONGNAME": True,
            "RABBITMQ_DIST_PORT": node.ports["peer"],
        }
        if node.advertised_address:
            # The node has a private network without IPv6. Given any address, an old epmd insists on
            # binding ::1 as well.
            del identity["ERL_EPMD_ADDRESS"]
        yield from make_settings(SettingReason.ADDRESS, identity, ENVIRONMENT)
        paths = {
            "HOME": f"{directory}/data",
            "RABBITMQ_MNESIA_BASE": f"{directory}/data",
            "RABBITMQ_LOG_BASE": f"{directory}/data",
            "RABBITMQ_CONFIG_FILE": f"{directory}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{directory}/plugins",
            "RABBITMQ_CONF_ENV_FILE": "/dev/null",
        }
        yield from make_settings(SettingReason.DIRECTORY, paths, ENVIRONMENT)

    def url(self, node: NodeAddress) -> str:
        """Return the AMQP URL by which clients connect to `node`, with credentials."""
        return f"amqp://{USER}:{self.password}@{node.endpoint('client')}/"

    def _render_definitions(self) -> str:
        """Return the JSON file that defines RabbitMQ's user and queue mirroring policy."""
        permissions = dict.fromkeys(("configure", "write", "read"), ".*")
        mirror_policy = {
            "vhost": "/",
            "name": "mirrors",
            "pattern": "^q",
            "apply-to": "queues",
            "definition": {"ha-mode": "all", "ha-sync-mode": "automatic"},
        }
        definitions = {
            "vhosts": [{"name": "/"}],
            "users": [{"name": USER, "password": self.password, "tags": ""}],
            "permissions": [{"user": USER, "vhost": "/", **permissions}],
            "policies": [mirror_policy] if self.options.queue == "mirrored" else [],
        }
        return json.encode(definitions).decode()

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether the broker `node` has formed a cluster with all other brokers.

        If there are several, each declares a marker queue, which the others must be able to see.
        """
        if node.name in self._started_nodes and len(self._started_nodes) < len(self.nodes):
            return False
        connection = await self.connect(node)
        try:
            channel = await connection.channel()
            if len(self.nodes) == 1:
                return True
            await channel.declare_queue(f"at-{node.name}", durable=True)
            self._started_nodes.add(node.name)
            for name in self._started_nodes:
                await channel.declare_queue(f"at-{name}", passive=True)
        finally:
            await connection.close()
        return len(self._started_nodes) == len(self.nodes)

    async def is_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether the contact lists `node` in the cluster's status."""
        command = ("rabbitmqctl", "cluster_status", "--formatter=json")
        status = json.decode(await self.run_tool(cluster, cluster.contact, *command))
        return format_erlang_name(cluster.peers[node]) in status["disk_nodes"]

    async def remove_member(self, node: NodeId, cluster: ClusterContext) -> None:
        """Take a broker out of all quorum queues, stop it, and make the cluster forget it."""
        name = format_erlang_name(cluster.peers[node])
        await self._change_replicas(cluster, cluster.contact, "shrink", name)
        with contextlib.suppress(InfrastructureError):  # It may be down already.
            await self.run_tool(cluster, node, "rabbitmqctl", "stop_app")
        await self.run_tool(cluster, cluster.contact, "rabbitmqctl", "forget_cluster_node", name)

    async def finish_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Give a new broker a replica of each quorum queue. It joins the cluster as it starts."""
        name = format_erlang_name(cluster.peers[node])
        await (await self.connect(cluster.addresses[node])).close()  # It may still be starting.
        await self._change_replicas(cluster, node, "grow", name, "all")

    async def run_statements(self, statements: Sequence[str], task: TaskContext[Self]) -> None:
        """Run command lines of RabbitMQ's tools, such as "rabbitmqctl force_gc", for the target."""
        await run_commands(statements, task)

    async def _change_replicas(self, cluster: ClusterContext, node: NodeId, *args: str) -> None:
        """Run `rabbitmq-queues grow` or `shrink`, which exit with 0 even if a queue refuses."""
        flags = ("--errors-only", "--silent", "--formatter=json")
        output = await self.run_tool(cluster, node, "rabbitmq-queues", *args, *flags)
        if errors := json.decode(output):
            raise RuntimeError(f"cannot {args[0]} all queues: {errors}")

    async def run_tool(self, cluster: ClusterContext, node: NodeId, tool: str, *args: str) -> str:
        """Run one of the programs next to the server, for the broker `node`."""
        return await cluster.run(node, [str(PurePosixPath(self._server).with_name(tool)), *args])

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client that connects only to the broker `node`, regardless of `pinned`."""
        return RabbitMQClient(self, addresses[node])

    async def connect(self, node: NodeAddress) -> Any:
        """Open a connection to `node` that does not reconnect automatically."""
        from aio_pika import connect

        port = node.ports["client"]
        address = node.address
        return await connect(
            host=address, port=port, login=USER, password=self.password, timeout=1.0
        )

    async def declare_queue(self, channel: Any, name: str, arguments: Mapping[str, Any]) -> Any:
        """Declare a durable queue of the configured type on an aio-pika `channel`; return it."""
        arguments = dict(arguments)
        if self.options.queue == "quorum":
            arguments["x-queue-type"] = "quorum"
            # By default, a queue has three replicas, so two brokers of five could be its majority.
            arguments["x-quorum-initial-group-size"] = len(self.nodes)
            if not self.options.is_older_than(4):
                arguments["x-delivery-limit"] = DELIVERY_LIMIT
        return await channel.declare_queue(name, durable=True, arguments=arguments)


def _find_invalid_commands(tasks: Mapping[str, Sequence[str]]) -> Iterator[OptionError]:
    for name, commands in tasks.items():
        for index, command in enumerate(commands):
            try:
                words = shlex.split(command)
            except ValueError as error:
                yield OptionError(("tasks", name, index), f"cannot parse the command: {error}")
                continue
            if not words or words[0] not in TOOLS:
                message = f"expected a command that starts with one of {', '.join(TOOLS)}"
                yield OptionError(("tasks", name, index), message)


def _has_distinct_hosts(addresses: NodeAddresses) -> bool:
    return len({peer.address for peer in addresses.values()}) > 1


def _encode_epmd_registration(node: NodeAddress) -> str:
    r"""Return the request that registers a peer's port with epmd, as escapes for printf.

    This is ALIVE2_REQ in the Erlang distribution protocol.

    >>> _encode_epmd_registration(NodeAddress("n2", "127.0.0.1", {"peer": 25672}))
    '\\000\\017\\170\\144\\110\\115\\000\\000\\006\\000\\005\\000\\002\\156\\062\\000\\000'
    """
    name = node.name.encode()
    # The tag, the port, a normal node (77), IPv4 (0), and the highest and lowest protocol version.
    request = struct.pack("!BHBBHHH", 120, node.ports["peer"], 77, 0, 6, 5, len(name))
    request += name + bytes(2)
    return "".join(f"\\{byte:03o}" for byte in struct.pack("!H", len(request)) + request)
