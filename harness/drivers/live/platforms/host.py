"""The interfaces of hosts, which run a test's processes and hold their files.

A `HostGroup` maps each node and manager to its host, and also has the controller's host. All access
to a machine's processes and files goes through a `Host`, so a node can run on the local network, in
a network namespace, or on a remote machine.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, TypeVar, runtime_checkable

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.drivers.live.platforms.slow_calls import SLOW_FUNCTIONS
from weaklink.harness.drivers.live.processes.child_runtime import await_shielded
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel
from weaklink.harness.history.node_state import NodeId

T = TypeVar("T")

SIGNAL_TIMEOUT_S = 5.0  # How long a signal may need to take effect.
# The states for `ProcessHandle.set_state`.
STOPPED = "stopped"
RUNNING = "running"
KILLED = "gone"


class ProcessSpec(Struct, frozen=True, kw_only=True):
    """The description of a process to start. All paths refer to the target host.

    Exactly one of `argv` and `module` must be set.

    Attributes:
        name: The name of the node or helper process.
        directory: The process's directory, which is created if necessary.
        log_path: The file that output is appended to.
        argv: The complete command line.
        module: A Weaklink module to run with the host's Python. Its arguments are `name` and, if
            there is a control pipe, the pipe's file descriptor.
        environment: Variables to add to the host's base environment.
        cwd: The working directory. "" selects that of the controller or the host's agent.
        stdio: File descriptors for standard input and output, on local hosts only. None means empty
            input, and output to the log.
        inherited_fds: Other file descriptors that the process inherits, on local hosts only.
        inherits_capabilities: Whether the process inherits the controller's capabilities, which a
            helper needs to mount a file system or to bind a packet queue.
        as_nobody: Whether the process drops root, which requires a user namespace.
        hostname: The host name that the process sees, on local hosts only. "" keeps the machine's.
    """

    name: NodeId
    directory: str
    log_path: str
    argv: tuple[str, ...] = ()
    module: str = ""
    environment: Mapping[str, str] = {}
    cwd: str = ""
    stdio: tuple[int, int] | None = None
    inherited_fds: tuple[int, ...] = ()
    inherits_capabilities: bool = False
    as_nobody: bool = False
    hostname: str = ""


class ControlPipe(Struct, frozen=True):
    """The message type and handler for the controller's end of a control pipe."""

    message_type: Any
    on_message: Callable[[Any], None]


class CommandResult(Struct, frozen=True):
    """The outcome of a short command; `exit_code` is negative for a signal."""

    exit_code: int
    stdout: bytes
    stderr: bytes

    @property
    def text(self) -> str:
        """Standard error, or standard output if that is empty, truncated for display."""
        return truncate_middle(
            (self.stderr.strip() or self.stdout.strip()).decode(errors="replace"), 2_000
        )

    @property
    def output(self) -> str:
        """Standard output and standard error, truncated for display."""
        return truncate_middle((self.stdout + self.stderr).decode(errors="replace").strip(), 2_000)

    @property
    def first_line(self) -> str:
        """The first line of `text`, or the exit code if there was no output."""
        return (self.text.splitlines() or [f"exit code {self.exit_code}"])[0]


async def note_output(
    cancellation: asyncio.CancelledError, command: Awaitable[CommandResult]
) -> None:
    """Wait for a command that is being killed, and add its output to `cancellation` as a note."""
    # The outcome is retrieved even if this wait is cancelled too. Otherwise it would end the run.
    (outcome,) = await asyncio.shield(asyncio.gather(command, return_exceptions=True))
    if isinstance(outcome, CommandResult):
        cancellation.add_note(outcome.output)
    elif isinstance(outcome, InfrastructureError):  # Its own time limit expired first.
        cancellation.add_note(outcome.info.message)


class ProcessHandle(Protocol):
    """A process on a host, together with its descendants. It runs in a new session."""

    pid: int  # The pid on the process's host.
    exited: asyncio.Event  # Set when the process exits or its host is lost.

    @property
    def channel(self) -> ControlChannel:
        """The controller's end of the control pipe, if the process was started with one."""
        ...

    def signal(self, signum: int) -> None:
        """Send a signal to the process group. Do nothing if the process has been reaped."""
        ...

    async def set_state(self, state: str) -> str | None:
        """Pause (STOPPED), resume (RUNNING) or kill (KILLED) the process and its descendants.

        Waits until the change has taken effect.

        Returns:
            For a kill, a description of what the process was doing at that moment, if the host
                knows that. Otherwise None or "".

        Raises:
            TimeoutError: If a process does not reach the state in time.
        """
        ...

    async def reap(self) -> int:
        """Kill what remains of the process tree, and return the exit code (-9 for SIGKILL)."""
        ...

    async def peak_memory_mb(self) -> float:
        """Return the process's peak resident memory in MB (10^6 bytes), or 0 if unknown."""
        ...


@runtime_checkable
class SupportsHealthCheck(Protocol):
    """A process that brings a health check, as a container does."""

    def find_health_problem(self) -> str:
        """Return why the check has not passed yet, or "". Polling this method repeats the check."""
        ...


@runtime_checkable
class NativeProcess(Protocol):
    """An ordinary process of its host, unlike a container or a simulated process."""

    async def freeze(self) -> None:
        """Keep the process and its descendants from executing anything more. A kill must follow."""
        ...

    async def dump_stacks(self, log_path: str) -> None:
        """Append the stacks of the process and its descendants to a log. This may end them."""
        ...


class LocalCallMixin:
    """The implementation of `Host.call` for hosts that share the controller's file system."""

    name: str

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """Call the function in this process, and convert OSError to InfrastructureError."""
        try:
            if function in SLOW_FUNCTIONS:  # A thread cannot be canceled.
                return await await_shielded(asyncio.to_thread(function, *args))
            return function(*args)
        except OSError as error:
            raise InfrastructureError(
                f"{self.name}: {error}",
                code=ErrorCode.HOST_CALL_FAILED,
                host=self.name,
                errno=error.errno,
            ) from None


class Host(Protocol):
    """A machine or network namespace on which nodes run.

    Attributes:
        name: The name in messages, such as "local", "namespace n1" or "ssh://root@10.77.0.1:22".
        address: The IPv4 address on which this host's nodes listen, and other hosts reach them.
        controller_address: The controller's address as seen from this host.
        clock_offset: How far this host's monotonic clock is ahead of the controller's, in
            nanoseconds.
        protected_port: The port through which the controller manages this host, which faults must
            not block. 0 if there is none.
    """

    name: str
    address: str
    controller_address: str
    clock_offset: int
    protected_port: int

    def node_directory(self, node: NodeId) -> str:
        """Return the path of a node's directory on this host."""
        ...

    async def start(self, spec: ProcessSpec, pipe: ControlPipe | None = None) -> ProcessHandle:
        """Start a process.

        If `pipe` is given, the process gets a control pipe and exits when that closes.

        Raises:
            InfrastructureError: If the process cannot be started.
        """
        ...

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", timeout_s: float = 10.0
    ) -> CommandResult:
        """Run a short command and wait for it to finish.

        Cancellation kills the command. Its output so far becomes a note of the CancelledError.

        Raises:
            InfrastructureError: If the program is missing or takes longer than `timeout_s` seconds.
        """
        ...

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """Call a module-level function on this host and return its result.

        The arguments and the result must be plain data. Pass paths as strings.

        Raises:
            InfrastructureError: If the function raises OSError or InfrastructureError.
        """
        ...

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Register a command to run when the host is closed or the controller dies.

        Cleanup commands run in reverse order of registration, after all processes have been killed.
        """
        ...

    async def close(self) -> None:
        """Kill all processes, and remove the run's firewall rules, namespaces, mounts and files.

        It is safe to call this twice, or on a host that was never opened.
        """
        ...


@runtime_checkable
class RemoteHost(Host, Protocol):
    """A host that shares neither the controller's files nor, perhaps, its network.

    Attributes:
        public_address: The address at which the controller reaches the host. Behind NAT, it
            differs from `address`.
        upload_directory: The directory on the host that receives the plan's files.
    """

    public_address: str
    upload_directory: str

    async def upload(self, archive: Path) -> None:
        """Unpack a local tar archive into `upload_directory`, or raise InfrastructureError."""
        ...


def get_public_address(host: Host) -> str:
    """Return the address at which the controller and its clients reach a host's nodes."""
    return host.public_address if isinstance(host, RemoteHost) else host.address


class HostGroup(Protocol):
    """All hosts of a run.

    Attributes:
        kind: "local", "namespaces", "ssh", or a name that another back end chooses.
        shares_kernel: Whether all hosts are known to have the same kernel.
        token: A short run ID, used in the names of resources that the run creates on hosts.
        controller_host: The controller's host. Nodes reach the controller at its address.
        by_node: The host of each node and manager.
    """

    kind: str
    shares_kernel: bool
    token: str
    controller_host: Host
    by_node: Mapping[NodeId, Host]

    async def open(self) -> None:
        """Prepare all hosts for use.

        Raises:
            InfrastructureError: If a host cannot be used.
        """
        ...

    async def close(self) -> None:
        """Fetch the logs, and then close all hosts. No process is left running."""
        ...


def distinct_hosts(hosts: HostGroup) -> list[Host]:
    """Return the nodes' hosts without duplicates, in node order."""
    return list({id(host): host for host in hosts.by_node.values()}.values())


def one_host_per_kernel(hosts: HostGroup) -> list[Host]:
    """Return the hosts on which a kernel feature must be probed."""
    distinct = distinct_hosts(hosts)
    return distinct[:1] if hosts.shares_kernel else distinct
