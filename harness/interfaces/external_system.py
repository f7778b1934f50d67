"""The adapter interface for systems whose nodes are external programs, such as databases.

An adapter subclasses `ExternalSystem` and implements two methods, `launch` and `open_client`. It
declares its properties in the structs of external_settings.py, and adds features by implementing
the optional protocols of external_protocols.py. See docs/adapters.md.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property
from random import Random
from types import MappingProxyType
from typing import Any, Protocol

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.external_protocols import (
    ClusterContext,
    SupportsLeadershipTransfer,
    SupportsMaintenance,
    SupportsMembership,
    SupportsStateDump,
    node_url,
)
from weaklink.harness.interfaces.external_settings import (
    ClientSettings,
    ExternalCapabilities,
    NodeSettings,
)
from weaklink.harness.interfaces.gateway_client import (
    GatewayCancel,
    GatewayClient,
    GatewayObservation,
    GatewayRequest,
    GatewayResponse,
    GatewayStarted,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.system import System, all_node_ids, node_names
from weaklink.nemesis.actions import (
    ADD_NODE,
    CLUSTER_OPERATIONS,
    MAINTENANCE,
    PREPARE_JOIN,
    REMOVE_NODE,
    TRANSFER,
)


class LaunchSpec(Struct, frozen=True):
    """How to start a node.

    The node must store its data under `data` in its directory. Disk faults apply there, and a wipe
    deletes it.

    Attributes:
        argv: The command. It runs in `NodeSettings.cwd`, or else in the node's directory.
        files: The text of files to write first, by path relative to the working directory.
        environment: Environment variables for the command.
        init_argv: An optional command that fills an empty `data` with plain files and directories.
            The process simulator runs it before a native server first starts, and caches its
            output. It gets neither `files` nor `environment`, must not sleep, and must not
            contain a secret. `argv` must also work if this command has not run.
        setup_commands: Commands that run before the node's first start, in the same way as `argv`.
            If they write to `data`, they run again after a wipe.
    """

    argv: tuple[str, ...]
    files: Mapping[str, str] = {}
    environment: Mapping[str, str] = {}
    init_argv: tuple[str, ...] = ()
    setup_commands: tuple[tuple[str, ...], ...] = ()


def format_client_error(error: BaseException) -> str:
    """Return an exception's message, or the name of its type if the message is empty.

    >>> format_client_error(OSError("gone")), format_client_error(TimeoutError())
    ('gone', 'TimeoutError')
    """
    # asyncio.IncompleteReadError has a cryptic message.
    if isinstance(error, EOFError) and hasattr(error, "partial"):
        return "the connection was closed before the response was complete"
    return str(error) or type(error).__name__


ObservationCallback = Callable[[Op], None]


class ExternalClient(Protocol):
    """A client of an external system, connected to one node.

    It must send each request once, without retries or failover, unless the system guarantees that
    sessions can move between nodes.
    """

    async def invoke(self, op: Op) -> Op:
        """Perform an operation. The call is cancelled when the operation times out.

        Args:
            op: The invocation.

        Returns:
            The completion: `ok`, `fail` if the operation certainly had no effect, or `info` if its
            outcome is unknown.

        Raises:
            Exception: Any exception completes a read as `fail`, and other operations as `info`.
        """
        ...

    async def close(self) -> None:
        """Close all connections and stop all threads."""
        ...


class ExternalSystem(System):
    """An adapter for a system whose nodes are external programs, such as a database.

    A subclass must set `name` and `supports`, and implement `launch` and `open_client`. For further
    features, it implements the methods of the `Supports...` protocols.

    Attributes:
        capabilities: What the system guarantees, and which faults and drivers apply to it.
        node_settings: How nodes are started, monitored and stopped.
        client_settings: How clients are run.
        node_addresses: Where the controller reaches each node, for methods such as `ready` that
            receive only one. The harness sets it before the first node starts.
    """

    capabilities: ExternalCapabilities = ExternalCapabilities()
    node_settings: NodeSettings = NodeSettings()
    client_settings: ClientSettings = ClientSettings()
    node_addresses: NodeAddresses = MappingProxyType({})
    message: Any = (
        GatewayRequest | GatewayCancel | GatewayStarted | GatewayResponse | GatewayObservation
    )
    drivers = MappingProxyType(
        {
            DriverMode.SIM: DriverKind.PROCESS_SIM,
            DriverMode.LIVE: DriverKind.LIVE,
            DriverMode.VM: DriverKind.VM,
        }
    )

    @abstractmethod
    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Describe how to start a node, both initially and after it was stopped.

        Args:
            node: The node to start, and where it must listen.
            addresses: The addresses at which this node reaches all nodes.
            directory: The node's own directory on its host.

        Returns:
            The command, with its files and environment.
        """

    @abstractmethod
    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Open a client.

        Args:
            client_id: The client's name.
            node: The node to connect to.
            addresses: The addresses at which clients reach all nodes.
            on_observation: Records an event that completes no operation, such as a watch
                notification. Call it only from the event loop.
            pinned: Whether the client must use only `node`, and not fail over or follow redirects.

        Returns:
            The client.

        Raises:
            Exception: Any exception makes the pending operation fail, because it was never sent.
        """

    def set_node_kinds(self, counts: Mapping[str, int]) -> None:
        """Declare several kinds of node, from `__init__`. This sets `services`, among others.

        Args:
            counts: The number of nodes of each kind. `{"gateway": 1, "store": 2}` gives gateway1,
                store1 and store2, and fault targets such as `gateway` and `store.leader`. Clients
                connect to the first kind.
        """
        self.services = {kind: node_names(count, kind) for kind, count in counts.items()}
        self.nodes, *others = self.services.values()
        self.managers = tuple(node for nodes in others for node in nodes)

    def adapt_to_workload(self, name: str) -> None:
        """Change the capabilities that depend on the workload, before they are validated.

        Use it to remove the maintenance tasks whose effects that workload's checker would report.

        Args:
            name: The name of the workload whose clients use this system.
        """

    async def finish_maintenance(self, task: str, node: NodeId, cluster: ClusterContext) -> None:
        """Return a node to service after `run_maintenance`, even if that failed or timed out.

        This is retried until it succeeds, because another fault may obstruct it.

        Args:
            task: The task's name.
            node: The node that ran the task. It may have restarted since.
            cluster: The cluster.
        """
        return

    async def prepare_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Announce a new member before it starts, if necessary. See `SupportsMembership`.

        This is retried until it succeeds, so it should skip what is done already.

        Args:
            node: The node, which is stopped and has no data.
            cluster: The cluster.
        """

    async def finish_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Add a new member after it has started, if necessary. See `SupportsMembership`.

        This is retried until it succeeds, so it should skip what is done already.

        Args:
            node: The node, which may not accept connections yet.
            cluster: The cluster.
        """

    @cached_property
    def cluster_values(self) -> dict[str, Any]:
        """Where to keep what `launch` needs from cluster operations, such as a token.

        An upgrade launches nodes with a new adapter, which gets the same mapping.
        """
        return {}

    @property
    def admin_operations(self) -> frozenset[str]:
        """The operations that faults may request. The adapter's methods determine them."""
        operations = set(self.supports) - CLUSTER_OPERATIONS
        for service in set(map(self.service_of, all_node_ids(self))):
            if service.implements(SupportsMembership):
                operations |= {REMOVE_NODE, PREPARE_JOIN, ADD_NODE}
            if service.implements(SupportsLeadershipTransfer) and "leader" in service.roles:
                operations.add(TRANSFER)
            if service.implements(SupportsMaintenance):
                operations.add(MAINTENANCE)
        return frozenset(operations)

    def implements(self, protocol: type) -> bool:
        """Return whether this adapter provides an optional feature, such as `SupportsBackup`.

        Override this if the answer depends on the adapter's options.

        Args:
            protocol: One of the `Supports...` classes.
        """
        return isinstance(self, protocol)

    def service_of(self, node: NodeId) -> ExternalSystem:
        """Return the adapter that is responsible for a node.

        This is `self`, except in a system of several services, where it is the adapter of the
        node's service.

        Args:
            node: The node's name.
        """
        return self

    def startup_stages(self) -> Sequence[Collection[str]]:
        """Return the names of the nodes, grouped in the order in which they must start.

        A group starts once all earlier groups are ready. A group may also name setup tasks and
        one-shot jobs, which must run to completion before the next group starts.
        """
        bootstrap_node = self.node_settings.bootstrap_node
        others = [name for name in all_node_ids(self) if name != bootstrap_node]
        return [[bootstrap_node], others] if bootstrap_node else [others]

    def is_simulated_by_default(self) -> bool:
        """Return whether a plan without a `driver` is simulated, if the capabilities allow that."""
        return True

    def url_placeholders(self, addresses: NodeAddresses) -> Mapping[str, str]:
        """Return each node's URL by name, for placeholders such as `{n1}` in commands.

        Args:
            addresses: The addresses of all nodes.
        """
        return {name: node_url(self, node) for name, node in addresses.items() if node.ports}

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create the object through which one of the harness's clients sends operations.

        The object is a state machine that only forwards each operation. The network I/O is done by
        the client that `open_client` returns.

        Args:
            client_id: The client's name.
            home: The node to send requests to, unless an operation sets `op.node`.
            rng: Unused.
        """
        return GatewayClient(home, self.client_settings, self.node_settings)

    @property
    def can_install_server(self) -> bool:
        """Whether setting the option `version` would install the server. Errors then suggest it."""
        return False

    @property
    def reports_state(self) -> bool:
        """Whether the adapter implements `SupportsStateDump`."""
        return self.implements(SupportsStateDump)


class ClientProvider(Protocol):
    """Opens clients: an `ExternalSystem`, or a workload that has its own clients."""

    client_settings: ClientSettings

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Open a client, as `ExternalSystem.open_client` does."""
        ...
