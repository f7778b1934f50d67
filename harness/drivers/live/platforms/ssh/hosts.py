"""Remote hosts over SSH. Each host runs one agent, on one channel, for the duration of a run."""

from __future__ import annotations

import asyncio
import shlex
import time
import uuid
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

import msgspec
import paramiko

from weaklink.harness.analysis import antithesis_assertions
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import (
    CommandResult,
    ControlPipe,
    Host,
    ProcessSpec,
    note_output,
)
from weaklink.harness.drivers.live.platforms.local.hosts import (
    RUN_TOKEN_VARIABLE,
    LocalHost,
    RunReaper,
    read_peak_memory_mb,
)
from weaklink.harness.drivers.live.platforms.ssh import (
    agent_protocol,
    code_archive,
    upload as ssh_upload,
)
from weaklink.harness.drivers.live.platforms.ssh.agent_protocol import (
    AgentClient,
    SshChannelTransport,
)
from weaklink.harness.drivers.live.platforms.ssh.auth import SSH_TIMEOUT_S, log_in
from weaklink.harness.drivers.live.platforms.ssh.config import resolve_host_config
from weaklink.harness.drivers.live.platforms.ssh.nat import check_private_network
from weaklink.harness.drivers.live.platforms.ssh.sessions import open_session
from weaklink.harness.drivers.live.processes import stack_dump
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.ssh_target import SshOptions, SshTarget, parse_ssh_target

T = TypeVar("T")

# Reported for the processes of a lost host, because its agent kills them.
KILLED_EXIT_CODE = -9
# Python's imports alone can take ten seconds on a busy machine.
AGENT_START_TIMEOUT_S = 60.0
CLOCK_SAMPLES = 8  # The sample with the shortest round trip is used.
LOG_FETCH_INTERVAL_S = 0.2  # Log lines are timestamped when they arrive.
NODE_LOG_GLOBS = ("*/node.log", f"*/{antithesis_assertions.ASSERTION_FILE_GLOB}")
ALL_LOG_GLOBS = ("**/*.log", NODE_LOG_GLOBS[1])
UPLOAD_DIRECTORY = ".uploads"  # No node can have this name.
# -n fails instead of prompting. sudo would reset these two variables of the login shell.
SUDO_PREFIX = 'sudo -n -H env "PATH=$PATH" "SSH_CONNECTION=$SSH_CONNECTION"'


class RemoteProcess:
    """A process on a remote host, and the controller's end of its control pipe.

    `process_id` identifies the process in messages to the agent, and is not its pid. `pipe`
    describes its control channel, if it has one.
    """

    def __init__(self, process_id: int, agent: AgentClient, pipe: ControlPipe | None) -> None:
        self._process_id = process_id
        self._agent = agent
        self._channel: ControlChannel | None = None
        self.name = ""
        self.pid = 0
        self.exited = asyncio.Event()
        if pipe is not None:
            self._channel = ControlChannel(pipe.message_type, pipe.on_message, self.exited.set)
            self._channel.connection_made(_AgentPipeTransport(process_id, agent))

    @property
    def channel(self) -> ControlChannel:
        """The controller's end of the process's control pipe."""
        assert self._channel is not None, "the process has no control pipe"
        return self._channel

    def signal(self, signum: int) -> None:
        """Ask the remote agent to signal the process group, without waiting for confirmation."""
        self._agent.send(agent_protocol.SignalProcess(self._process_id, signum))

    async def set_state(self, state: str) -> None:
        """Pause (STOPPED), resume (RUNNING) or kill (KILLED) the process and its descendants."""
        await self._agent.request(
            lambda n: agent_protocol.SetProcessState(n, self._process_id, state)
        )

    async def freeze(self) -> None:
        await self._agent.request(lambda n: agent_protocol.FreezeProcess(n, self._process_id))

    async def dump_stacks(self, log_path: str) -> None:
        await self._agent.call(stack_dump.dump_stacks, self.pid, log_path)

    async def reap(self) -> int:
        """Kill the process tree and return the exit code, which is -9 if the host was lost."""
        try:
            exit_code: int = await self._agent.request(
                lambda n: agent_protocol.ReapProcess(n, self._process_id)
            )
        except InfrastructureError:
            if not self._agent.lost_reason:
                raise
            exit_code = KILLED_EXIT_CODE
        self.mark_exited()
        return exit_code

    async def peak_memory_mb(self) -> float:
        if self._agent.lost_reason:
            return 0.0
        return await self._agent.call(read_peak_memory_mb, self.pid)

    def on_pipe_data(self, value: msgspec.Raw) -> None:
        """Pass a control message from the remote process to the controller's handler."""
        if self._channel is not None:
            body = bytes(value)
            self._channel.data_received(len(body).to_bytes(4, "big") + body)

    def mark_exited(self) -> None:
        """Record that the process has exited, and disconnect its control pipe."""
        if self._channel is not None:
            self._channel.connection_lost(None)
        self.exited.set()


class _AgentPipeTransport(asyncio.Transport):
    """The transport of a control pipe that is tunneled through an agent."""

    def __init__(self, process_id: int, agent: AgentClient) -> None:
        super().__init__()
        self._process_id = process_id
        self._agent = agent

    def write(self, data: Any) -> None:
        """Send one control message to the remote process, without its 4-byte length prefix."""
        self._agent.send(agent_protocol.PipeData(self._process_id, msgspec.Raw(data[4:])))

    def close(self) -> None:
        """Close the pipe on the remote host."""
        self._agent.send(agent_protocol.ClosePipe(self._process_id))


class SshHost:
    """A remote machine that is controlled through an agent over SSH.

    `directory` is the local run directory, to which logs are downloaded. `token` is the run's
    unique ID. `on_lost` is called with the reason if the connection is lost.
    """

    def __init__(
        self,
        target: SshTarget,
        ssh_options: SshOptions,
        directory: Path,
        token: str,
        on_lost: Callable[[str], None],
    ) -> None:
        self.name = str(target)
        self.address = self.controller_address = LOOPBACK
        self.clock_offset = self.protected_port = 0
        self._target = target
        self._ssh_options = ssh_options
        self._on_lost = on_lost
        self._local_directory = directory
        self._token = token
        self._remote_directory = f"/tmp/weaklink-{token[:12]}-{uuid.uuid4().hex[:8]}"
        self.public_address = LOOPBACK
        self.upload_directory = f"{self._remote_directory}/{UPLOAD_DIRECTORY}"
        self._python = ""
        self._transport: paramiko.Transport | None = None
        self._agent_transport: SshChannelTransport | None = None
        self._agent = AgentClient(self.name, self._on_agent_event, self._on_agent_lost)
        self._processes: dict[int, RemoteProcess] = {}
        self._last_process_id = 0
        self._opened_at = 0.0
        self._closing = False

    async def connect(self, archives: Sequence[code_archive.CodeArchive]) -> None:
        """Log in over SSH, upload the code that the host lacks, and start the remote agent.

        Raises:
            InfrastructureError: If any of these steps fails.
        """
        channel = await asyncio.to_thread(self._open_channel, archives)
        agent = self._agent
        self._agent_transport = SshChannelTransport(
            channel, agent_protocol.MAGIC, agent.channel.data_received, self._on_channel_closed
        )
        agent.channel.connection_made(self._agent_transport)  # type: ignore[arg-type]
        try:
            async with asyncio.timeout(AGENT_START_TIMEOUT_S):
                hello = await asyncio.shield(agent.hello)
        except TimeoutError:
            reason = f"the remote agent did not start within {AGENT_START_TIMEOUT_S:.0f} s"
            raise InfrastructureError(
                f"{self.name}: {reason}", code=ErrorCode.AGENT_START_FAILED, host=self.name
            ) from None
        agent.start_heartbeat()
        self.address = hello.host_address or self.public_address
        self.controller_address = hello.controller_address or self.controller_address
        self.protected_port = hello.ssh_port or self.protected_port
        self.clock_offset = await self._measure_clock_offset()
        self._opened_at = time.monotonic()

    def node_directory(self, node: NodeId) -> str:
        return f"{self._remote_directory}/{node}"

    async def start(self, spec: ProcessSpec, pipe: ControlPipe | None = None) -> RemoteProcess:
        """Start a process on the remote host, with a control channel to it if `pipe` is given."""
        self._last_process_id += 1
        process_id = self._last_process_id
        process = self._processes[process_id] = RemoteProcess(process_id, self._agent, pipe)
        process.name = spec.name
        has_pipe = pipe is not None
        log_command(self.name, spec.argv or ("python", "-m", spec.module, spec.name))
        try:
            process.pid = await self._agent.request(
                lambda n: agent_protocol.StartProcess(n, process_id, spec, has_pipe)
            )
        except BaseException:
            del self._processes[process_id]
            raise
        return process

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", timeout_s: float = 10.0
    ) -> CommandResult:
        argv = tuple(command)
        log_command(self.name, argv)
        request_id = 0

        def make_request(number: int) -> agent_protocol.RunHostCommand:
            nonlocal request_id
            request_id = number
            return agent_protocol.RunHostCommand(number, argv, input, timeout_s)

        async def request() -> CommandResult:
            return CommandResult(*await self._agent.request(make_request))

        task = asyncio.create_task(request())
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError as cancellation:
            self._agent.send(agent_protocol.AbortHostCommand(request_id))
            await note_output(cancellation, task)
            raise

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """Call a module-level function on the remote host, and return its result."""
        return await self._agent.call(function, *args)

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Register a command to run on the remote host when the run ends or SSH disconnects."""
        self._agent.send(agent_protocol.RegisterCleanup(tuple(command)))

    async def upload(self, archive: Path) -> None:
        """Unpack a local tar archive into `upload_directory`, or raise InfrastructureError."""
        # The agent writes the file, because SFTP cannot enter the run's directory under sudo.
        copy = f"{self.upload_directory}.tar.gz"
        with archive.open("rb") as file:
            while chunk := file.read(host_files.READ_CHUNK_BYTES):
                await self.call(host_files.append_chunk, copy, chunk)
        command = [self._python, "-I", "-m", "tarfile", "--extract", copy, self.upload_directory]
        result = await self.run(command, timeout_s=ssh_upload.UPLOAD_TIMEOUT_S)
        if result.exit_code:
            reason = result.text.rpartition("\n")[2]
            raise InfrastructureError(
                f"{self.name}: cannot unpack the plan's files in /tmp: {reason}",
                code=ErrorCode.UPLOAD_FAILED,
                host=self.name,
                output=reason,
            )

    async def fetch_logs(self, *, incremental: bool = False) -> None:
        """Download this host's logs into the local run directory.

        Args:
            incremental: Fetch only what was appended to node logs and assertion files since the
                last call.

        Raises:
            InfrastructureError: If the host is lost during the download.
        """
        if not self._opened_at or self._agent.lost_reason:
            return

        globs = NODE_LOG_GLOBS if incremental else ALL_LOG_GLOBS
        for path, size in await self.call(host_files.list_files, self._remote_directory, *globs):
            relative = PurePosixPath(path)
            if (
                relative.is_absolute()
                or ".." in relative.parts
                or UPLOAD_DIRECTORY in relative.parts
            ):
                continue
            if len(relative.parts) == 1:  # The agent's log.
                relative = PurePosixPath(f"{relative.stem}-{self._target.host}{relative.suffix}")
            if size:
                await self._download(
                    path, size, self._local_directory / relative, overwrite=not incremental
                )

    async def close(self) -> None:
        """Shut down the agent, which kills all processes on this host, and disconnect."""
        self._closing = True
        if self._agent_transport is not None and not self._agent.lost_reason:
            with suppress(InfrastructureError, TimeoutError):
                async with asyncio.timeout(SSH_TIMEOUT_S):
                    await self._agent.request(agent_protocol.CloseAgent)
        self._agent.stop_heartbeat()
        if self._agent_transport is not None:
            await asyncio.to_thread(self._agent_transport.close)
            self._agent_transport = None
        if self._transport is not None:
            await asyncio.to_thread(self._transport.close)
            self._transport = None
        for process in self._processes.values():
            process.mark_exited()

    def _open_channel(self, archives: Sequence[code_archive.CodeArchive]) -> paramiko.Channel:
        """Log in, upload the code, start the remote agent, and return its SSH channel. Blocks."""
        transport = log_in(resolve_host_config(self._target, self._ssh_options), self._ssh_options)
        self._transport = transport
        self.public_address = str(transport.getpeername()[0])
        if self._ssh_options.sudo:
            self._check_sudo(transport)
        installed = ssh_upload.install_archives(
            self.name, transport, archives, self._ssh_options.python
        )
        self._python = installed.python
        argv = [
            "env",
            f"{RUN_TOKEN_VARIABLE}={self._token}",
            f"PYTHONPATH={':'.join(installed.paths)}",
        ]
        argv += [
            installed.python,
            "-P",
            "-m",
            "weaklink.harness.drivers.live.platforms.ssh.remote_agent",
            self.name,
            self._remote_directory,
        ]
        command = shlex.join(argv)
        if self._ssh_options.sudo:
            command = f"{SUDO_PREFIX} {command}"
        log_command(self.name, shlex.split(command))
        try:
            channel = open_session(self.name, transport)
            channel.exec_command(command)
        except (paramiko.SSHException, OSError, EOFError) as error:
            reason = error or "connection closed"
            raise InfrastructureError(
                f"{self.name}: the remote agent could not be started ({reason})",
                code=ErrorCode.AGENT_START_FAILED,
                host=self.name,
            ) from None
        finally:
            if self._closing:  # `close` was called while this thread was connecting.
                transport.close()
        return channel

    def _check_sudo(self, transport: paramiko.Transport) -> None:
        """Raise InfrastructureError unless sudo runs commands without a password."""
        exit_code, _, stderr = ssh_upload.run_ssh_command(
            self.name, transport, f"{SUDO_PREFIX} true", ""
        )
        if exit_code:
            reason = truncate_middle(stderr.strip().rpartition("\n")[2]) or f"exit code {exit_code}"
            rule = f"{transport.get_username()} ALL=(ALL) NOPASSWD: ALL"
            raise InfrastructureError(
                f"{self.name}: passwordless sudo is not available ({reason}): add `{rule}` to the "
                "host's sudoers, or log in as root without driver_options.sudo",
                code=ErrorCode.SUDO_FAILED,
                host=self.name,
                output=reason,
            )

    async def _measure_clock_offset(self) -> int:
        """Return how far the remote monotonic clock is ahead of the local one, in nanoseconds.

        The estimate comes from the sample with the shortest round trip.
        """
        samples = []
        for _ in range(CLOCK_SAMPLES):
            before = time.monotonic_ns()
            remote_time = await self.call(time.monotonic_ns)
            after = time.monotonic_ns()
            samples.append((after - before, remote_time - (before + after) // 2))
        return int(min(samples)[1])

    async def _download(self, path: str, size: int, destination: Path, *, overwrite: bool) -> None:
        """Copy a remote file up to byte `size`, resuming an earlier download unless `overwrite`.

        `path` is relative to the run's directory on the remote host.
        """
        destination.parent.mkdir(parents=True, exist_ok=True)
        with destination.open("ab") as file:
            offset = file.truncate(0) if overwrite or size < file.tell() else file.tell()
            while offset < size:
                chunk = await self.call(
                    host_files.read_chunk, f"{self._remote_directory}/{path}", offset
                )
                if not chunk:
                    break
                file.write(chunk)
                offset += len(chunk)

    def _on_agent_event(self, message: Any) -> None:
        """Forward a control message or an exit notification to the handle of its remote process."""
        process = self._processes.get(message.process_id)
        if process is None:
            return
        if isinstance(message, agent_protocol.PipeData):
            process.on_pipe_data(message.value)
        elif isinstance(message, agent_protocol.AgentProcessExited):
            process.mark_exited()

    def _on_channel_closed(self, stderr: str) -> None:
        """Handle the closing of the SSH channel by marking the remote agent as lost.

        If the agent never started, the reason given is the last line of its `stderr`.
        """
        if self._closing:
            self._agent.mark_lost("closed")
            return
        if not self._opened_at:
            last_line = stderr.splitlines()[-1] if stderr else "connection closed"
            self._agent.mark_lost(
                f"{self.name}: the remote agent did not start: {truncate_middle(last_line)}"
            )
            return
        assert self._transport is not None
        cause = (
            "the remote agent exited" if self._transport.is_active() else "the connection closed"
        )
        self._agent.mark_lost(f"{self.name} was lost: {cause}")

    def _on_agent_lost(self, reason: str) -> None:
        """Report the loss of this host, and treat all its processes as exited."""
        alive = [
            process.name for process in self._processes.values() if not process.exited.is_set()
        ]
        # Exclude the harness's helper processes.
        nodes = [name for name in alive if name not in self._remote_directory]
        if not self._closing and self._opened_at:
            elapsed_s = time.monotonic() - self._opened_at
            when = f"at {time.strftime('%H:%M:%S')}, {elapsed_s:.1f} s after connecting"
            node_list = ", ".join(dict.fromkeys(nodes)) or "nothing"
            self._on_lost(f"{reason}, {when}; it was running {node_list}")
        for process in self._processes.values():
            process.mark_exited()


class SshHosts:
    """A host group with one SSH host per address. Nodes are assigned round-robin.

    `system` names the system whose code is uploaded. `failed` receives an InfrastructureError when
    a host is lost.
    """

    kind = "ssh"
    shares_kernel = False

    def __init__(
        self,
        addresses: Sequence[str],
        names: Iterable[NodeId],
        directory: Path,
        reaper: RunReaper,
        system: str,
        ssh_options: SshOptions,
        failed: asyncio.Future[None],
    ) -> None:
        self.token = reaper.token
        token = reaper.environment[RUN_TOKEN_VARIABLE]
        hosts = {
            address: SshHost(
                parse_ssh_target(address), ssh_options, directory, token, self._on_host_lost
            )
            for address in addresses
        }
        placement = [hosts[address] for address in addresses]
        self.controller_host: Host = LocalHost(directory, reaper)
        self.by_node: Mapping[NodeId, Host] = {
            name: placement[i % len(placement)] for i, name in enumerate(names)
        }
        self._hosts = [host for host in hosts.values() if host in self.by_node.values()]
        self._system = system
        self._failed = failed
        self._fetch_lock = asyncio.Lock()
        self._log_fetch_task: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Connect to all hosts and start their agents. If any host fails, raise the first error."""
        archives = await asyncio.to_thread(code_archive.build_agent_archives, self._system)
        results = await asyncio.gather(
            *(host.connect(archives) for host in self._hosts), return_exceptions=True
        )
        for result in results:
            if isinstance(result, BaseException):
                raise result
        await check_private_network(self._hosts)
        self._log_fetch_task = asyncio.create_task(self._fetch_logs_periodically())

    async def _fetch_logs_periodically(self) -> None:
        while True:
            await asyncio.sleep(LOG_FETCH_INTERVAL_S)
            await self.fetch_new_logs()

    async def fetch_new_logs(self) -> None:
        """Fetch new log output and assertion records from all hosts.

        Errors are ignored, because a lost host is reported through `failed`.
        """
        async with self._fetch_lock:
            fetches = [host.fetch_logs(incremental=True) for host in self._hosts]
            await asyncio.gather(*fetches, return_exceptions=True)

    async def close(self) -> None:
        """Fetch the logs of all reachable hosts, and then shut down their agents."""
        if self._log_fetch_task:
            self._log_fetch_task.cancel()
        await asyncio.gather(*map(_fetch_logs_and_close, self._hosts))
        await self.controller_host.close()

    def _on_host_lost(self, reason: str) -> None:
        """Fail the run, because the connection to a host was lost."""
        if not self._failed.done():
            self._failed.set_exception(InfrastructureError(reason, code=ErrorCode.AGENT_LOST))
            self._failed.exception()  # Prevents asyncio's "never retrieved" warning.


async def _fetch_logs_and_close(host: SshHost) -> None:
    with suppress(InfrastructureError):  # A lost host is reported separately.
        await host.fetch_logs()
    await host.close()
