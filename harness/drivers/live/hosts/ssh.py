"""Remote hosts over SSH: one agent on each, over one channel, for as long as the run lasts."""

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

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.control_channel import Channel
from weaklink.harness.drivers.live.hosts import agent_protocol, upload
from weaklink.harness.drivers.live.hosts.agent_protocol import AgentClient, Line
from weaklink.harness.drivers.live.hosts.host import (
    CommandResult,
    Host,
    HostCapabilities,
    Pipe,
    Task,
)
from weaklink.harness.drivers.live.hosts.local import TOKEN, LocalHost, Reaper, peak_mb
from weaklink.harness.drivers.live.hosts.ssh_auth import LIMIT, log_in, place
from weaklink.harness.drivers.live.network.connections import LOOPBACK
from weaklink.harness.history import assertions
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.ssh_target import Remote, SshOptions, remote

T = TypeVar("T")

KILLED = -9  # how a process is taken to have ended whose host is out of reach: its agent kills it
START_LIMIT = 60.0  # seconds for an agent to begin; a busy machine takes ten for a Python to import
READINGS = 8  # of the other clock; the quickest counts
FOLLOW_EVERY = 0.2  # seconds between fetches of what nodes write, which gives it its time
SAID = ("*/node.log", f"*/{assertions.FILES}")
ALL = ("**/*.log", SAID[1])


class RemoteRunning:
    """A process on a remote host, and this end of its control pipe."""

    def __init__(self, number: int, agent: AgentClient, pipe: Pipe | None) -> None:
        self._number = number
        self._agent = agent
        self._channel: Channel | None = None
        self.name = ""
        self.pid = 0
        self.ended = asyncio.Event()
        if pipe is not None:
            self._channel = Channel(pipe.expects, pipe.received, self.ended.set)
            self._channel.connection_made(_Feeding(number, agent))

    @property
    def channel(self) -> Channel:
        """The controller's end of the process's control pipe."""
        assert self._channel is not None, "it has no control pipe"
        return self._channel

    def signal(self, number: int) -> None:
        """Send a signal to its group; to nobody if it has ended."""
        self._agent.tell(agent_protocol.Signal(self._number, number))

    async def make(self, state: str) -> None:
        """Have it and all its descendants be STOPPED, RUNNING or GONE."""
        await self._agent.ask(lambda n: agent_protocol.Make(n, self._number, state))

    async def reap(self) -> int:
        """Kill all that is still there, wait for its end, and return how it ended (-9: SIGKILL)."""
        try:
            code: int = await self._agent.ask(lambda n: agent_protocol.Reap(n, self._number))
        except InfrastructureError:
            if not self._agent.gone:
                raise
            code = KILLED
        self.end()
        return code

    async def peak_mb(self) -> float:
        """The process's largest resident memory so far, in MB (10^6 bytes); 0 where the machine
        cannot say."""
        if self._agent.gone:
            return 0.0
        return await self._agent.call(peak_mb, self.pid)

    def fed(self, value: msgspec.Raw) -> None:
        """Take a value that the process sent through its control pipe."""
        if self._channel is not None:
            body = bytes(value)
            self._channel.data_received(len(body).to_bytes(4, "big") + body)

    def end(self) -> None:
        """Note that the process has ended."""
        if self._channel is not None:
            self._channel.connection_lost(None)
        self.ended.set()


class _Feeding(asyncio.Transport):
    """The transport of a control pipe whose other end is behind an agent."""

    def __init__(self, number: int, agent: AgentClient) -> None:
        super().__init__()
        self._number = number
        self._agent = agent

    def write(self, data: Any) -> None:
        """One frame: an agent is given what is in it."""
        self._agent.tell(agent_protocol.Feed(self._number, msgspec.Raw(data[4:])))

    def close(self) -> None:
        """Close the pipe there."""
        self._agent.tell(agent_protocol.Hang(self._number))


class SshHost:
    """A machine that is reached by SSH."""

    def __init__(
        self,
        remote: Remote,
        access: SshOptions,
        folder: Path,
        token: str,
        lost: Callable[[str], None],
    ) -> None:
        self.name = str(remote)
        self.address = self.controller = LOOPBACK
        self.offset = self.spared = 0
        self._remote, self._access, self._lost = remote, access, lost
        self._folder, self._token = folder, token
        self._there = f"/tmp/weaklink-{token[:12]}-{uuid.uuid4().hex[:8]}"
        self._transport: paramiko.Transport | None = None
        self._line: Line | None = None
        self._agent = AgentClient(self.name, self._received, self._is_lost)
        self._running: dict[int, RemoteRunning] = {}
        self._count = 0
        self._opened = 0.0
        self._closing = False

    async def prepare(self, archives: Sequence[upload.Archive]) -> None:
        """Log in, send what is missing, start the agent. Raises InfrastructureError."""
        channel = await asyncio.to_thread(self._open_channel, archives)
        agent = self._agent
        self._line = Line(channel, agent_protocol.MAGIC, agent.channel.data_received, self._hung_up)
        agent.channel.connection_made(self._line)  # type: ignore[arg-type]
        try:
            hello = await asyncio.wait_for(asyncio.shield(agent.hello), START_LIMIT)
        except TimeoutError:
            why = f"the agent there did not start in {START_LIMIT:.0f} s"
            raise InfrastructureError(
                f"{self.name}: {why}", code=ErrorCode.AGENT_START_FAILED, host=self.name
            ) from None
        agent.begin()
        self.controller = hello.controller or self.controller
        self.spared = hello.port or self.spared
        self.offset = await self._measure()
        self._opened = time.monotonic()

    def folder(self, node: NodeId) -> str:
        """A node's folder on this host, in the run's own."""
        return f"{self._there}/{node}"

    async def start(self, task: Task, pipe: Pipe | None = None) -> RemoteRunning:
        """Start a process. Raises InfrastructureError."""
        self._count += 1
        number = self._count
        running = self._running[number] = RemoteRunning(number, self._agent, pipe)
        running.name = task.name
        controlled = pipe is not None
        log_command(self.name, task.argv or ("python", "-m", task.module, task.name))
        try:
            running.pid = await self._agent.ask(
                lambda n: agent_protocol.Begin(n, number, task, controlled)
            )
        except BaseException:
            del self._running[number]
            raise
        return running

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", limit: float = 10.0
    ) -> CommandResult:
        """Run a short command to its end. Raises InfrastructureError."""
        words = tuple(command)
        log_command(self.name, words)
        return CommandResult(
            *await self._agent.ask(lambda n: agent_protocol.Run(n, words, input, limit))
        )

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """Call a function on this host. Raises InfrastructureError."""
        return await self._agent.call(function, *args)

    def undo(self, command: Sequence[str]) -> None:
        """Have this run there at the end, however that comes."""
        self._agent.tell(agent_protocol.Undo(tuple(command)))

    async def fetch(self, *, only_news: bool = False) -> None:
        """Bring all logs there into the run's folder; with `only_news`, what nodes have added to
        their own since the last time. Raises InfrastructureError."""
        if not self._opened or self._agent.gone:
            return
        for path, size in await self.call(
            host_files.logs, self._there, *(SAID if only_news else ALL)
        ):
            where = PurePosixPath(path)
            if where.is_absolute() or ".." in where.parts:
                continue
            if len(where.parts) == 1:  # the agent's own
                where = PurePosixPath(f"{where.stem}-{self._remote.host}{where.suffix}")
            if size:
                await self._copy(path, size, self._folder / where, anew=not only_news)

    async def close(self) -> None:
        """End all processes on this host."""
        self._closing = True
        if self._line is not None and not self._agent.gone:
            with suppress(InfrastructureError, TimeoutError):
                await asyncio.wait_for(self._agent.ask(agent_protocol.Close), LIMIT)
        self._agent.end()
        if self._line is not None:
            await asyncio.to_thread(self._line.close)
            self._line = None
        if self._transport is not None:
            await asyncio.to_thread(self._transport.close)
            self._transport = None
        for running in self._running.values():
            running.end()

    def _open_channel(self, archives: Sequence[upload.Archive]) -> paramiko.Channel:
        """Everything that blocks: a channel on which the agent starts."""
        transport = log_in(place(self._remote, self._access), self._access)
        self._transport = transport
        self.address = str(transport.getpeername()[0])
        installed = upload.upload(self.name, transport, archives, self._access.python)
        words = ["env", f"{TOKEN}={self._token}", f"PYTHONPATH={':'.join(installed.paths)}"]
        words += [
            installed.python,
            "-P",
            "-m",
            "weaklink.harness.drivers.live.hosts.agent",
            self.name,
            self._there,
        ]
        log_command(self.name, words)
        try:
            channel = transport.open_session(timeout=LIMIT)
            channel.exec_command(shlex.join(words))
        except (paramiko.SSHException, OSError, EOFError) as error:
            why = error or "it hung up"
            raise InfrastructureError(
                f"{self.name}: the agent there could not be started ({why})",
                code=ErrorCode.AGENT_START_FAILED,
                host=self.name,
            ) from None
        finally:
            if self._closing:  # meanwhile nobody wants it any more
                transport.close()
        return channel

    async def _measure(self) -> int:
        """How far this host's monotonic clock is ahead of ours (ns), by the quickest of several
        answers."""
        samples = []
        for _ in range(READINGS):
            before = time.monotonic_ns()
            there = await self.call(time.monotonic_ns)
            after = time.monotonic_ns()
            samples.append((after - before, there - (before + after) // 2))
        return int(min(samples)[1])

    async def _copy(self, path: str, size: int, to: Path, *, anew: bool) -> None:
        to.parent.mkdir(parents=True, exist_ok=True)
        with to.open("ab") as file:
            done = file.truncate(0) if anew or size < file.tell() else file.tell()
            while done < size:
                part = await self.call(host_files.part, f"{self._there}/{path}", done)
                if not part:
                    break
                file.write(part)
                done += len(part)

    def _received(self, message: Any) -> None:
        running = self._running.get(message.process)
        if running is None:
            return
        if isinstance(message, agent_protocol.Feed):
            running.fed(message.value)
        elif isinstance(message, agent_protocol.Ended):
            running.end()

    def _hung_up(self, complaints: str) -> None:
        """Note that the line has ended, with the agent's last words if it had any."""
        if self._closing:
            self._agent.lose("closed")
            return
        if not self._opened:
            last = complaints.splitlines()[-1] if complaints else "it hung up"
            self._agent.lose(f"{self.name}: the agent there did not start: {shortened(last)}")
            return
        assert self._transport is not None
        what = (
            "the agent there has ended" if self._transport.is_active() else "the connection ended"
        )
        self._agent.lose(f"{self.name} was lost: {what}")

    def _is_lost(self, why: str) -> None:
        """Out of reach: all that ran there has ended, as far as anybody here can know."""
        alive = [running.name for running in self._running.values() if not running.ended.is_set()]
        there = [name for name in alive if name not in self._there]  # not the harness's own
        if not self._closing and self._opened:
            after = time.monotonic() - self._opened
            when = f"at {time.strftime('%H:%M:%S')}, {after:.1f} s after it was opened"
            ran = ", ".join(dict.fromkeys(there)) or "nothing"
            self._lost(f"{why}, {when}; there ran {ran}")
        for running in self._running.values():
            running.end()


class SshHosts:
    """All hosts of a run, one for each address; the nodes go round. `system` is what they
    are to run; `failed` is done when a host is lost."""

    kind = "ssh"
    capabilities = HostCapabilities()

    def __init__(
        self,
        addresses: Sequence[str],
        names: Iterable[NodeId],
        folder: Path,
        reaper: Reaper,
        system: str,
        access: SshOptions,
        failed: asyncio.Future[None],
    ) -> None:
        self.token = reaper.token
        word = reaper.environment[TOKEN]
        hosts = {
            address: SshHost(remote(address), access, folder, word, self._lost)
            for address in addresses
        }
        live_on = [hosts[address] for address in addresses]
        self.own: Host = LocalHost(folder, reaper)
        self.of: Mapping[NodeId, Host] = {
            name: live_on[i % len(live_on)] for i, name in enumerate(names)
        }
        self._all = [host for host in hosts.values() if host in self.of.values()]
        self._system = system
        self._failed = failed
        self._fetching = asyncio.Lock()
        self._following: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Log in on all hosts and start their agents. Raises InfrastructureError for the first that
        cannot be used."""
        archives = await asyncio.to_thread(upload.archives, self._system)
        ends = await asyncio.gather(
            *(host.prepare(archives) for host in self._all), return_exceptions=True
        )
        for end in ends:
            if isinstance(end, BaseException):
                raise end
        self._following = asyncio.create_task(self._follow())

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(FOLLOW_EVERY)
            await self.catch_up()

    async def catch_up(self) -> None:
        """Fetch what nodes have written to their logs and of their assertions. A host that is lost
        says so elsewhere."""
        async with self._fetching:
            fetches = [host.fetch(only_news=True) for host in self._all]
            await asyncio.gather(*fetches, return_exceptions=True)

    async def close(self) -> None:
        """Fetch the logs of all hosts that can be reached, then end all agents."""
        if self._following:
            self._following.cancel()
        await asyncio.gather(*map(_let_go, self._all))
        await self.own.close()

    def _lost(self, why: str) -> None:
        if not self._failed.done():
            self._failed.set_exception(InfrastructureError(why, code=ErrorCode.AGENT_LOST))
            self._failed.exception()  # perhaps nobody waits for it


async def _let_go(host: SshHost) -> None:
    with suppress(InfrastructureError):  # it was lost in the middle of it, and is told as that
        await host.fetch()
    await host.close()
