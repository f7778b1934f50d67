"""RabbitMQ: a cluster of brokers, with queues that are replicated, or not.

For `op.key` k, in the durable queue "q<k>":
- enqueue: a persistent message, and the broker's confirm.
- dequeue: one message, acknowledged once the client has it; null where the queue is empty.
- drain: one message after the other until the queue is empty; then all are acknowledged.
Requests are sent once. What comes of each error is in docs/reference/databases.md.

Brokers look up one another's ports at epmd, a small program of Erlang's on each host. Here each
broker has an epmd of its own, which ends with it. Where all are on one address it asks no other, so
that one is told the ports of the peers: those of the relays that can cut links.

Brokers ask one another for a cookie, and clients for a password. Both are new for each run, so that
no other user of the machine can write there.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import struct
import warnings
from collections.abc import Sequence
from typing import Any

from msgspec import UNSET, json
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.external_system import (
    ClientLibrary,
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    ExternalSystem,
    HostRequirement,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    NodeSettings,
    ObservationCallback,
    database_password,
    format_client_error,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.systems.external.database_options import RabbitMQOptions

SERVER_PATH = "/usr/lib/rabbitmq/bin/rabbitmq-server"  # that on the path wants a user of its own
USER = "weaklink"
SILENCED_LOGGERS = ("aio_pika", "aiormq")  # what they log is in the outcomes, too
CLOSE_TIMEOUT_S = 0.5  # seconds for a connection to say goodbye: it may be cut off

# Peers stay registered with epmd for as long as the connections are open.
START_SCRIPT = """umask 077
cp -f cookie data/.erlang.cookie && chmod 400 data/.erlang.cookie
epmd &
until epmd -names >/dev/null 2>&1; do sleep 0.1; done
for peer in "$@"; do
  exec {epmd}<>"/dev/tcp/$ERL_EPMD_ADDRESS/$ERL_EPMD_PORT" && printf "$peer" >&"$epmd"
done
exec "$0"
"""


class RabbitMQSystem(ExternalSystem):
    """A cluster of RabbitMQ brokers whose queues all have the same type."""

    name = "rabbitmq"
    supports = frozenset({"enqueue", "dequeue", "drain"})
    capabilities = ExternalCapabilities(reads_anywhere=True, supports_relays=True)
    node_settings = NodeSettings(
        requirements=(
            HostRequirement(SERVER_PATH, "rabbitmq-server"),
            HostRequirement("bash", "bash"),
        ),
        ports={"client": 5672, "peer": 25672, "epmd": 4369},
        startup_timeout_s=180.0,  # Brokers start slowly on a busy machine.
        # Not Erlang's crash reports: a partition is enough to cause them.
        fatal_log_patterns=(r"leader_saw_\w+_in_same_term", "Segmentation fault"),
    )
    client_settings = ClientSettings(
        library=ClientLibrary("aio_pika", "aio-pika"), operation_timeouts={"drain": 60 * SECOND}
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: RabbitMQOptions = RabbitMQOptions()
    ) -> None:
        super().__init__(nodes)
        self.options = options
        self.client_settings = replace(self.client_settings, timeout=options.timeout)
        self._password = self._cookie = database_password()
        self._started_nodes: set[NodeId] = set()  # who has answered, in a cluster that begins
        for library in SILENCED_LOGGERS:
            logging.getLogger(library).setLevel(logging.CRITICAL + 1)
        # What the library wants to close when the run is over has been closed by then.
        warnings.filterwarnings("ignore", "coroutine 'Connection.close' was never awaited")

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Start a broker and its epmd."""
        has_distinct_hosts = len({peer.address for peer in addresses.values()}) > 1
        # the same on all hosts
        epmd_port = (addresses[self.nodes[0]] if has_distinct_hosts else node).ports["epmd"]
        local_peers = (
            []
            if has_distinct_hosts
            else [peer for peer in addresses.values() if peer.name != node.name]
        )
        interface = node.address.replace(".", ",")
        erlang_flags = (
            "-start_epmd false "  # a second one would share the port of the first
            f"-kernel inet_dist_use_interface {{{interface}}} "
            f"-kernel net_ticktime {self.options.tick} "
            "+S 2:2 +sbwt none"  # schedulers that do not spin while they wait
        )
        return LaunchSpec(
            ("bash", "-c", START_SCRIPT, SERVER_PATH, *map(_encode_epmd_registration, local_peers)),
            {
                "rabbitmq.conf": self._render_config(node, addresses, directory),
                "definitions.json": self._render_definitions(),
                "plugins": "[].",
                "cookie": self._cookie,
            },
            {
                "HOME": f"{directory}/data",
                "ERL_EPMD_PORT": str(epmd_port),
                "ERL_EPMD_ADDRESS": node.address,
                "RABBITMQ_NODENAME": f"{node.name}@{node.address}",
                "RABBITMQ_USE_LONGNAME": "true",
                "RABBITMQ_DIST_PORT": str(node.ports["peer"]),
                "RABBITMQ_MNESIA_BASE": f"{directory}/data",
                "RABBITMQ_LOG_BASE": f"{directory}/data",
                "RABBITMQ_CONFIG_FILE": f"{directory}/rabbitmq.conf",
                "RABBITMQ_ENABLED_PLUGINS_FILE": f"{directory}/plugins",
                "RABBITMQ_CONF_ENV_FILE": "/dev/null",
                "ERL_FLAGS": erlang_flags,
            },
        )

    def _render_config(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> str:
        lines = [
            f"listeners.tcp.1 = {node.endpoint('client')}",
            "heartbeat = 5",  # who is gone soon gives back what it had taken
            "log.console = true",
            "log.console.use_colors = off",
            "log.file = false",
            f"load_definitions = {directory}/definitions.json",
            f"cluster_partition_handling = {self.options.partitions}",
            "cluster_formation.peer_discovery_backend = classic_config",
            "vm_memory_high_watermark.absolute = 512MB",
            "disk_free_limit.absolute = 50MB",
        ]
        lines += [
            f"cluster_formation.classic_config.nodes.{number} = {name}@{addresses[name].address}"
            for number, name in enumerate(self.nodes, 1)
        ]
        return "\n".join([*lines, ""])

    def url(self, node: NodeAddress) -> str:
        """Return a URL that includes the credentials."""
        return f"amqp://{USER}:{self._password}@{node.endpoint('client')}/"

    def _render_definitions(self) -> str:
        """What a new cluster has: the user, and how queues are mirrored."""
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
            "users": [{"name": USER, "password": self._password, "tags": ""}],
            "permissions": [{"user": USER, "vhost": "/", **permissions}],
            "policies": [mirror_policy] if self.options.queue == "mirrored" else [],
        }
        return json.encode(definitions).decode()

    async def ready(self, node: NodeAddress) -> bool:
        """Check that the broker is clustered with all others, by looking up a queue of each."""
        if node.name in self._started_nodes and len(self._started_nodes) < len(self.nodes):
            return False
        connection = await self.connect(node)
        try:
            channel = await connection.channel()
            await channel.declare_queue(f"at-{node.name}", durable=True)
            self._started_nodes.add(node.name)
            for name in self._started_nodes:
                await channel.declare_queue(f"at-{name}", passive=True)
        finally:
            await connection.close()
        return len(self._started_nodes) == len(self.nodes)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client of one broker."""
        return RabbitMQClient(self, addresses[node])

    async def connect(self, node: NodeAddress) -> Any:
        """A connection that is not made again when it is lost."""
        from aio_pika import connect

        port, address = node.ports["client"], node.address
        return await connect(
            host=address, port=port, login=USER, password=self._password, timeout=1.0
        )

    async def declare_queue(self, channel: Any, name: str) -> Any:
        """A queue, which is made where it is not there."""
        arguments = {"x-queue-type": "quorum"} if self.options.queue == "quorum" else {}
        return await channel.declare_queue(name, durable=True, arguments=arguments)


class RabbitMQClient:
    """One client with one connection."""

    def __init__(self, database: RabbitMQSystem, node: NodeAddress) -> None:
        self._database, self._node = database, node
        self._connection: Any = None
        self._channel: Any = None
        self._queues: dict[str, Any] = {}
        self._lock = asyncio.Lock()  # one request at a time

    async def invoke(self, op: Op) -> Op:
        """One operation; its outcome by the table of docs/reference/databases.md."""
        async with self._lock:
            try:
                completion = await self._invoke(op)
            except asyncio.CancelledError:
                await self.close()  # what it had taken goes back
                raise
            if completion.error is not UNSET:
                await self.close()
        return replace(completion, node=self._node.name)

    async def _invoke(self, op: Op) -> Op:
        from aio_pika.exceptions import CONNECTION_EXCEPTIONS

        try:
            queue = await self._ensure_queue(f"q{op.key}")
        except CONNECTION_EXCEPTIONS as error:
            return fail(op, ["unavailable", format_client_error(error)])
        try:
            if op.f == "enqueue":
                return await self._enqueue(op, queue.name)
            return await _consume(op, queue)
        except CONNECTION_EXCEPTIONS as error:
            return classify_error(op, error)

    async def _ensure_queue(self, name: str) -> Any:
        """The queue, over a connection that is open."""
        if self._connection is not None and (self._connection.is_closed or self._channel.is_closed):
            await self.close()  # it was lost since: a new one, or nothing is sent
        if self._connection is None:
            self._connection = await self._database.connect(self._node)
            self._channel = await self._connection.channel(on_return_raises=True)
        if name not in self._queues:
            self._queues[name] = await self._database.declare_queue(self._channel, name)
        return self._queues[name]

    async def _enqueue(self, op: Op, queue: str) -> Op:
        from aio_pika import DeliveryMode, Message

        message = Message(json.encode(op.value), delivery_mode=DeliveryMode.PERSISTENT)
        await self._channel.default_exchange.publish(message, queue, mandatory=True)
        return ok(op, op.value)

    async def close(self) -> None:
        """Close the connection; the next operation makes another."""
        connection, self._connection, self._queues = self._connection, None, {}
        if connection is not None:
            with contextlib.suppress(Exception):
                async with asyncio.timeout(CLOSE_TIMEOUT_S):
                    await connection.close()


async def _consume(op: Op, queue: Any) -> Op:
    """One message, or all that are left, acknowledged at last."""
    values, last = [], None
    while (message := await queue.get(fail=False, timeout=None)) is not None:
        values.append(json.decode(message.body))
        last = message
        if op.f == "dequeue":
            break
    if last is not None:
        await last.ack(multiple=True)
    return ok(op, values if op.f == "drain" else values[0] if values else None)


def classify_error(op: Op, error: BaseException) -> Op:
    """What came of an operation that had been sent. A message that came back went into no queue;
    one that was refused (basic.nack) may be in some."""
    from aio_pika.exceptions import DeliveryError, PublishError

    if isinstance(error, PublishError):
        return fail(op, ["refused", format_client_error(error)])
    code = "refused" if isinstance(error, DeliveryError) else "connection-lost"
    return info(op, [code, format_client_error(error)])


def _encode_epmd_registration(node: NodeAddress) -> str:
    """What tells epmd the port of a peer (ALIVE2_REQ of Erlang's distribution protocol), as printf
    writes it.

    >>> _encode_epmd_registration(NodeAddress("n2", "127.0.0.1", {"peer": 25672}))
    '\\\\000\\\\017\\\\170\\\\144\\\\110\\\\115\\\\000\\\\000\\\\006\\\\000\\\\005\\\\000\\\\002\\\\156\\\\062\\\\000\\\\000'
    """
    name = node.name.encode()
    request = struct.pack("!BHBBHHH", 120, node.ports["peer"], 77, 0, 6, 5, len(name))
    request += name + bytes(2)
    return "".join(f"\\{byte:03o}" for byte in struct.pack("!H", len(request)) + request)
