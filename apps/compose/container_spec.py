"""The description of a system whose nodes are containers. See apps/docs/reference/compose.md.

The system `compose` derives it from a Compose file, and the live driver creates it on a container
engine. It names nothing that exists on the engine, except for images.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import Any, Protocol, TypeAlias, runtime_checkable

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import SupportsOwnHosts
from weaklink.harness.interfaces.node_address import NodeAddress

FILE_ATTRIBUTES = "x-attributes"  # In the mount of a project's `files`: the mode, user and group.
CONTAINER_TRUST_DIRECTORY = "/etc/weaklink"  # Has the certificate of the run's authority.
COMMAND_CONTAINER = "scenario.command"  # Runs a scenario's command. No node's name has a dot.
DATABASE_PROTOCOLS = ("postgres", "mysql", "mongodb", "redis")  # Those whose data can be compared.
HTTP_PROTOCOLS = ("http", "https")
# Selects the service that receives a project's requests. It is "SERVICE[:PORT]", or a function that
# asks the user a question with some choices, or "" for neither.
EntryChoice: TypeAlias = str | Callable[[str, Sequence[str]], str]


class StartCondition(Enum):
    """What a node, job or setup task needs from one of its dependencies before it starts.

    Attributes:
        STARTED: The dependency has been started, but may never be ready without this node.
        READY: The dependency is a node that is ready, or a job or task that has succeeded.
    """

    STARTED = auto()
    READY = auto()


class NetworkIdentity(Struct, frozen=True, kw_only=True):
    """The names and network settings of a node, which outlive its container.

    Attributes:
        hostname: The node's host name.
        aliases: The names under which other nodes find it.
        extra_hosts: Additional entries of /etc/hosts, each as "name:address".
        sysctls: The kernel parameters of its network namespace.
    """

    hostname: str
    aliases: tuple[str, ...] = ()
    extra_hosts: tuple[str, ...] = ()
    sysctls: Mapping[str, str] = {}


class StubHosts(Struct, frozen=True):
    """The names of the outside hosts that the stub `service` stands in for."""

    service: str
    names: tuple[str, ...]


class RestartLimits(Struct, frozen=True, kw_only=True):
    """The cases in which a node with a restart policy stays down.

    Attributes:
        only_on_failure: Whether it stays down after an exit with status 0.
        max_restarts: How often it is restarted, or 0 for no limit.
    """

    only_on_failure: bool = False
    max_restarts: int = 0

    def allow(self, exit_status: int | None, restarts: int) -> bool:
        """Return whether a node that has been restarted `restarts` times is restarted again."""
        is_finished = self.only_on_failure and exit_status == 0
        return not (is_finished or 0 < self.max_restarts <= restarts)


class ContainerAddress(NodeAddress, frozen=True, kw_only=True):
    """The address of a container. `exec_prefix` makes the command that follows it run inside."""

    exec_prefix: tuple[str, ...]


class ContainerSpec(Struct, frozen=True, kw_only=True):
    """The container of a node or a job.

    Attributes:
        service: The name of its service in the Compose file.
        image: The name of the image, or a key of `ContainerProject.builds`.
        config: The definition of a Compose service, without an image, a network, a health check or
            any mount that the container can change.
        volumes: Mounts in Compose's long syntax. Each source names a volume that is empty at the
            start of a run.
        copies: Bind mounts in the same syntax. The container gets a copy of each source.
        health_check: The command that tests the container, or () for none. None selects the image's
            command.
        health_timeout_s: The time after which that command counts as failed. None selects the
            image's timeout.
    """

    service: str
    image: str
    config: Mapping[str, Any] = {}
    volumes: tuple[Mapping[str, Any], ...] = ()
    copies: tuple[Mapping[str, Any], ...] = ()
    health_check: tuple[str, ...] | None = None
    health_timeout_s: float | None = None


class ContainerProject(Struct, frozen=True, kw_only=True):
    """All containers of a system.

    Attributes:
        containers: The container of each job, and of each node that is not a stub. If the
            scenario's command runs in the project, COMMAND_CONTAINER is its container.
        identities: The network identity of each node.
        ports: The named TCP ports of each node, inside its container.
        published_ports: The node and the named port behind each port that the file publishes.
            They exist only in the network of a workload's command.
        command_ports: The same for the ports of localhost in COMMAND_CONTAINER.
        dependencies: For each node, job and setup task, what must happen before it starts.
        builds: Compose's `build` section of each image that must be built, by the image's name.
        build_secrets: Compose's definitions of the secrets that the builds use. A `file` may be a
            key of `files`.
        files: The text of each secret or config that is not in a file, by the source that stands
            for it in `ContainerSpec.copies`.
        restart_limits: The limits of each node whose restart policy is that of the file.
        memory_volumes: The driver options of each volume that is a tmpfs. Such a volume loses its
            files whenever no running container uses it.
        volume_size: The size of each volume in bytes, in a run that can fill disks.
        stub_hosts: The host names of each stub's node that has any. They are among its aliases.
        has_external_network: Whether containers may connect to addresses outside the project.
        ignored_variables: The variables of the user's shell that the file uses but did not get.
    """

    containers: Mapping[NodeId, ContainerSpec]
    identities: Mapping[NodeId, NetworkIdentity]
    ports: Mapping[NodeId, Mapping[str, int]]
    dependencies: Mapping[str, Mapping[str, StartCondition]]
    published_ports: Mapping[int, tuple[NodeId, str]] = {}
    command_ports: Mapping[int, tuple[NodeId, str]] = {}
    builds: Mapping[str, Mapping[str, Any]] = {}
    build_secrets: Mapping[str, Any] = {}
    files: Mapping[str, str] = {}
    restart_limits: Mapping[NodeId, RestartLimits] = {}
    memory_volumes: Mapping[str, Mapping[str, str]] = {}
    volume_size: int = 0
    stub_hosts: Mapping[NodeId, StubHosts] = {}
    has_external_network: bool = False
    ignored_variables: tuple[str, ...] = ()


class ObservedService(Struct, frozen=True, kw_only=True):
    """What a service of a Compose file did when its project was started.

    Attributes:
        has_exited: Whether it exited with status 0.
        port: Its database's port, or else its first HTTP port, or else any, or 0 if it has none.
        protocol: What that port speaks, or "" if that is unknown or it is a database's proxy.
        login: The keys that a plan needs to log in to a database. None if no login worked.
        http_ports: "http" or "https" for each port that speaks one of them.
    """

    has_exited: bool = False
    port: int = 0
    protocol: str = ""
    login: Mapping[str, Any] | None = {}
    http_ports: Mapping[int, str] = {}


def parse_health_check(test: list[str] | None) -> tuple[str, ...] | None:
    """Convert the `test` of a Compose or image health check to `ContainerSpec.health_check`.

    >>> [parse_health_check(test) for test in (["CMD-SHELL", "a || b"], ["NONE"], None)]
    [('/bin/sh', '-c', 'a || b'), (), None]
    """
    if not test:
        return None
    kind, *words = test
    return ("/bin/sh", "-c", " ".join(words)) if kind == "CMD-SHELL" else tuple(words)


@runtime_checkable
class SupportsContainers(SupportsOwnHosts, Protocol):
    """An external system whose nodes and jobs run in containers."""

    container_project: ContainerProject
