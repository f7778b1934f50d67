"""A host: where processes of a run are started, and their files are. The contract of its kinds.

A run's `HostGroup` know which host each node and manager lives on, and the controller's own. Whatever
is started, whatever is asked of a machine or its files, goes through a `Host`, so that a node may
live in this machine's network, in a namespace of its own, or on another machine.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, TypeVar

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.drivers.live.control_channel import ControlChannel
from weaklink.harness.history.node_state import NodeId

T = TypeVar("T")

SIGNAL_TIMEOUT_S = 5.0  # seconds for a signal to have its effect
STOPPED, RUNNING, KILLED = "stopped", "running", "gone"  # what processes can be made


class ProcessSpec(Struct, frozen=True, kw_only=True):
    """A process to be started. Paths are the host's own; what lies in `directory` and the log (which
    is appended to) are made where they are missing.

    Either `argv`, the whole command, or `module`, one of ours
    ("weaklink.harness.drivers.live.node_main"), which is run by the host's Python with `name` and,
    if it is controlled, the number of its control pipe. `environment` is added to the host's. `cwd`
    is the controller's, or the host's choice, if
    "". `stdio` are the file descriptors that it reads from and writes to, on this machine alone;
    else it reads nothing, and writes to the log. One that `mounts_filesystem` a file system has the rights for
    it that the controller has. One that `is_native_server` is no Python, and stands beside a simulated
    world.
    """

    name: NodeId
    directory: str
    log_path: str
    argv: tuple[str, ...] = ()
    module: str = ""
    environment: Mapping[str, str] = {}
    cwd: str = ""
    stdio: tuple[int, int] | None = None
    mounts_filesystem: bool = False
    is_native_server: bool = False
    as_nobody: bool = False  # as root, `argv` needs a user namespace


class ControlPipe(Struct, frozen=True):
    """The controller's end of a control pipe: the type of its messages, and who takes them."""

    message_type: Any
    on_message: Callable[[Any], None]


class CommandResult(Struct, frozen=True):
    """The outcome of a short command; `exit_code` is negative for a signal."""

    exit_code: int
    stdout: bytes
    stderr: bytes

    @property
    def text(self) -> str:
        """The command's errors, or else its output, as text for people."""
        return truncate_middle(
            (self.stderr.strip() or self.stdout.strip()).decode(errors="replace"), 2_000
        )

    @property
    def first_line(self) -> str:
        """The first line that the command wrote, or its exit code where it wrote nothing."""
        return (self.text.splitlines() or [f"exit code {self.exit_code}"])[0]


class ProcessHandle(Protocol):
    """A process that was started on a host, in a session of its own, with all its descendants."""

    pid: int  # on its host
    exited: asyncio.Event  # it has ended, or its host is out of reach for good

    @property
    def channel(self) -> ControlChannel:
        """The controller's end of its control pipe; only of one started with a Pipe."""
        ...

    def signal(self, signum: int) -> None:
        """Send a signal to its group; to nobody if it has ended."""
        ...

    async def set_state(self, state: str) -> str | None:
        """Have it and all its descendants be STOPPED, RUNNING or GONE; returns once the machine
        says that every one is. A host that chose a point of its work for the end says which.
        Raises TimeoutError."""
        ...

    async def reap(self) -> int:
        """Kill all that is still there, wait for its end, and return how it ended (-9: SIGKILL)."""
        ...

    async def peak_memory_mb(self) -> float:
        """The process's largest resident memory so far, in MB (10^6 bytes); 0 where the machine
        cannot say."""
        ...


class LocalCallMixin:
    """What hosts have in common whose files are this machine's."""

    name: str

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """See Host."""
        try:
            return function(*args)
        except OSError as error:
            raise InfrastructureError(
                f"{self.name}: {error}",
                code=ErrorCode.HOST_CALL_FAILED,
                host=self.name,
                errno=error.errno,
            ) from None


class Host(Protocol):
    """A place where nodes run. `name` is what messages call it: "local", "namespace n1",
    "ssh://root@10.77.0.1:22".

    Nodes listen at `address` (IPv4), where other hosts and the clients reach them; the controller
    is at `controller_address`, as this host sees it. `clock_offset` is how far the monotonic clock here is ahead
    of the controller's, in ns. `protected_port` is a port that no fault may cut off (0: none): the
    controller's own way to this host.
    """

    name: str
    address: str
    controller_address: str
    clock_offset: int
    protected_port: int

    def node_directory(self, node: NodeId) -> str:
        """The folder of a node on this host."""
        ...

    async def start(self, spec: ProcessSpec, pipe: ControlPipe | None = None) -> ProcessHandle:
        """Start a process; with a pipe it is a controlled one, which ends when the pipe closes.
        Raises InfrastructureError."""
        ...

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", timeout_s: float = 10.0
    ) -> CommandResult:
        """Run a short command to its end. Raises InfrastructureError where there is no such
        program, or it takes longer than `timeout_s` seconds."""
        ...

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """The result of a function of a module (files.tail) on that host. Arguments and result are
        plain data; a path is a str. Raises InfrastructureError where it raises OSError or
        InfrastructureError."""
        ...

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Have this run at the end, however that comes: when the host is closed, or when the
        controller is gone. The last comes first, and all after the end of every process."""
        ...

    async def close(self) -> None:
        """End it: every process started here has ended, every rule, namespace, mount and file
        made here is gone. May be called of one that never opened, and twice."""
        ...


class HostCapabilities(Struct, frozen=True, kw_only=True):
    """What the hosts of a run provide, and how the controller should poll their nodes.

    Attributes:
        controls_clocks: Whether the hosts can change a program's clock without a preloaded library.
        controls_disks: Whether the hosts implement disk faults themselves.
        exposes_file_metadata: Whether inode numbers and timestamps may be used to detect changes to
            files. In a simulation, they would differ between runs with the same seed.
        role_poll_interval_s: The time between two queries for a node's role.
        trigger_poll_interval_s: The time between two scans of a node's log and files. None adapts
            it to the time that a scan takes.
    """

    controls_clocks: bool = False
    controls_disks: bool = False
    exposes_file_metadata: bool = True
    role_poll_interval_s: float = 0.25
    trigger_poll_interval_s: float | None = None


class HostGroup(Protocol):
    """All hosts of a run. `kind` is "local", "namespaces" or "ssh"; `token` is the run's short name
    in that of whatever it makes on them; `controller_host` is the controller's host, whose address is where
    nodes reach the controller; `by_node` says where each node and manager lives."""

    kind: str
    capabilities: HostCapabilities
    token: str
    controller_host: Host
    by_node: Mapping[NodeId, Host]

    async def open(self) -> None:
        """Make all hosts ready. Raises InfrastructureError."""
        ...

    async def close(self) -> None:
        """Fetch the logs, then close all hosts; nothing is left running."""
        ...


def distinct_hosts(hosts: HostGroup) -> list[Host]:
    """The hosts that nodes live on, each once, in the order of the nodes."""
    return list({id(host): host for host in hosts.by_node.values()}.values())
