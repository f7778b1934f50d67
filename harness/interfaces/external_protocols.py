"""The optional protocols of an `ExternalSystem`, such as readiness, roles and membership."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.nemesis.actions import Role


@runtime_checkable
class SupportsReadiness(Protocol):
    """A readiness check. Without one, a node is ready as soon as it accepts connections."""

    async def ready(self, node: NodeAddress, /) -> bool:
        """Return whether a node can serve requests. Polled after it accepts connections.

        Args:
            node: The node to probe.

        Raises:
            Exception: Any exception means that the node is not ready yet, except that an
                InfrastructureError with the code `setup-rejected` ends the run.
        """
        ...


@runtime_checkable
class SupportsRoles(Protocol):
    """Role discovery, which lets faults target the `roles` that the system declares."""

    async def role(self, node: NodeAddress, /) -> Role | None:
        """Return the role that a node reports, or None if it reports none.

        Args:
            node: The node to query. The harness polls each node during the run.
        """
        ...


@runtime_checkable
class SupportsStateDump(Protocol):
    """Access to the state of each node, which enables the convergence checker."""

    async def dump(self, node: NodeAddress, /) -> Any:
        """Return a node's state as JSON-compatible data, or None if it holds no replica.

        Two nodes that have applied the same writes must return equal values. Read all data that
        the workloads write, from this node's own copy. If that copy cannot be read, raise an
        exception: never return what another node answered.

        Args:
            node: The node to read from.
        """
        ...


@runtime_checkable
class SupportsBackup(Protocol):
    """Backup and restore, which the `restore` fault needs."""

    def backup(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str, file: str, /
    ) -> Sequence[str]:
        """Return the command that saves the cluster's data, to run on a running node's host.

        Args:
            node: The node to take the backup from.
            addresses: The addresses at which this node reaches all nodes.
            directory: The node's own directory.
            file: The path to write the backup to.
        """
        ...

    def restore(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str, file: str, /
    ) -> Sequence[str]:
        """Return the command that creates a stopped node's `data` directory from a backup.

        Args:
            node: The node to restore.
            addresses: The addresses at which this node reaches all nodes.
            directory: The node's own directory.
            file: The path of the backup.
        """
        ...


@runtime_checkable
class SupportsOwnHosts(Protocol):
    """A system that brings its own hosts, so that the plan's `hosts` does not apply.

    Attributes:
        hosts_kind: Tells the live driver's `CLUSTER_FACTORIES` which hosts these are.
    """

    hosts_kind: str


@runtime_checkable
class SupportsVersion(Protocol):
    """Version reporting, which gives evidence that an upgrade took effect."""

    async def version(self, node: NodeAddress, /) -> str:
        """Return the version that a running node reports, or "" if it reports none.

        Args:
            node: The node to query.
        """
        ...


class ClusterContext(Struct, frozen=True, kw_only=True):
    """The state of a cluster at the start of one attempt, and the means to reach its nodes.

    A method that receives it makes one attempt, through a client library or with `run`, and raises
    any exception if that fails. That is no violation, and the request may still take effect.

    If a system has several kinds of node, `members`, `leader` and `contact` are of the same kind as
    the operation's node.

    Attributes:
        addresses: Where a client library on the controller reaches each node.
        peers: The addresses by which the nodes know each other, as in `launch`, each with its
            `directory`. Use them in commands, and to name a node in a request.
        members: The nodes that are full members, except the operation's node.
        leader: The node that reports being the leader, if any. It may be the operation's node.
        contact: The member to send the request to. It is running, and is not the operation's node,
            unless there is no other. The first attempt prefers the leader; retries take turns.
        run: `await run(node, argv)` runs a command on a node's host, with that node's working
            directory and environment, and returns its standard output. It raises
            InfrastructureError unless the command exits with 0.
    """

    addresses: NodeAddresses
    peers: NodeAddresses
    members: tuple[NodeId, ...]
    leader: NodeId | None
    contact: NodeId
    run: Callable[[NodeId, Sequence[str]], Awaitable[str]]


@runtime_checkable
class SupportsFormation(Protocol):
    """A step that turns newly started nodes into a cluster."""

    async def form_cluster(self, nodes: Sequence[NodeId], cluster: ClusterContext, /) -> None:
        """Initialize the cluster, or add a later stage's nodes to it.

        It is called for each of the `startup_stages`, once its nodes accept connections and before
        they must be `ready`. It is retried until the start-up timeout, which also limits each call.

        Args:
            nodes: The nodes of the stage. By default, there is one stage with all nodes.
            cluster: The cluster.
        """
        ...


@runtime_checkable
class SupportsStartHook(Protocol):
    """A step that a node needs after every start, such as unlocking its storage."""

    async def on_start(self, node: NodeId, cluster: ClusterContext, /) -> None:
        """Prepare a node that has started. This is retried until it succeeds, or the node stops.

        At the first start it follows `form_cluster`, and for a new member `finish_join`.

        Args:
            node: The node, which may not accept connections yet.
            cluster: The cluster.
        """
        ...


@runtime_checkable
class SupportsMembership(Protocol):
    """Membership changes, which `membership`, `replace`, and `kill` with `wipe` need.

    A node leaves through `remove_member`, and is then stopped. To bring it back, the harness wipes
    it, calls `prepare_join`, launches it with `NodeAddress.joins`, calls `finish_join`, and waits
    until it is a member and `ready`. If a step fails, the node is removed again and starts over.
    `ExternalSystem` has versions of `prepare_join` and `finish_join` that do nothing.
    """

    async def is_member(self, node: NodeId, cluster: ClusterContext, /) -> bool:
        """Return whether `cluster.contact` lists a node as a member, even one that is down.

        The harness asks all other members, and believes a majority. It wipes a node only after
        they have answered False, so raise an exception if the answer is not known.

        Args:
            node: The node to look for.
            cluster: The cluster.
        """
        ...

    async def remove_member(self, node: NodeId, cluster: ClusterContext, /) -> None:
        """Ask the cluster to remove a node. This is repeated for as long as the node is a member.

        Args:
            node: The node to remove. It may be down, and it may exit from now on.
            cluster: The cluster.
        """
        ...


@runtime_checkable
class SupportsLeadershipTransfer(Protocol):
    """Planned changes of leader, which the `transfer` fault needs. It also needs `role`."""

    async def transfer_leadership(self, node: NodeId, cluster: ClusterContext, /) -> None:
        """Ask the leader to hand over. The transfer counts once any other node reports leading.

        Args:
            node: The preferred successor.
            cluster: The cluster, whose `contact` is the leader.
        """
        ...


@runtime_checkable
class SupportsMaintenance(Protocol):
    """The tasks in `ExternalCapabilities.maintenance_tasks`, for the `maintenance` fault."""

    async def run_maintenance(self, task: str, node: NodeId, cluster: ClusterContext, /) -> None:
        """Run a task on a node, and wait until it has finished.

        Args:
            task: The task's name, such as "compact".
            node: A running node. It may be joining or leaving the cluster.
            cluster: The cluster.
        """
        ...


@runtime_checkable
class SupportsUrl(Protocol):
    """Connection URLs for other services and commands. The default is "address:port"."""

    def url(self, node: NodeAddress, /) -> str:
        """Return the URL that client libraries use to connect to a node.

        Args:
            node: The node's address and ports.
        """
        ...


@runtime_checkable
class SupportsSetupTasks(Protocol):
    """Steps in `startup_stages` that start no process.

    Attributes:
        setup_tasks: The names of these steps.
    """

    setup_tasks: Collection[str]

    async def run_setup_task(self, name: str, addresses: NodeAddresses, /) -> None:
        """Run a named start-up step that needs no process, such as a request that creates a table.

        Args:
            name: One of `setup_tasks`.
            addresses: The addresses of all nodes.

        Raises:
            InfrastructureError: If the task failed. It is retried until the start-up timeout,
                unless the error's code is `setup-rejected`.
        """
        ...


def node_url(system: object, node: NodeAddress) -> str:
    """Return a node's connection URL, or "address:port" if the adapter defines none."""
    return system.url(node) if isinstance(system, SupportsUrl) else node.endpoint("client")


async def check_ready(system: object, node: NodeAddress) -> bool:
    """Return whether a node passes the adapter's readiness check, or True if there is no check."""
    return await system.ready(node) if isinstance(system, SupportsReadiness) else True


async def fetch_role(system: object, node: NodeAddress) -> Role | None:
    """Return a node's role, or None if the node or the adapter reports none."""
    return await system.role(node) if isinstance(system, SupportsRoles) else None


async def fetch_state(system: object, node: NodeAddress) -> Any:
    """Return a node's state, or None if the node or the adapter reports none."""
    return await system.dump(node) if isinstance(system, SupportsStateDump) else None
