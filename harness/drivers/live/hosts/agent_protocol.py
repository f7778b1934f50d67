"""What the controller and the agent on a remote host tell one another, over one channel, and
the controller's end of that.

Every request has a number and is answered once, by Answer or Refused; requests do not wait for one
another. What goes through a process's control pipe is passed on as it is.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, TypeVar

import msgspec
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.drivers.live.control_channel import ControlChannel
from weaklink.harness.drivers.live.hosts.host import ProcessSpec

T = TypeVar("T")

MAGIC = b"\nweaklink agent\n"  # the agent's first word: what a login shell says before is no matter
HEARTBEAT_INTERVAL_S = 1.0  # seconds between two beats of either side
HEARTBEAT_TIMEOUT_S = 15.0  # seconds without a word after which the other side is taken to be gone
READ_CHUNK_BYTES = 64 << 10  # bytes that are read at a time
MAX_STDERR_BYTES = 1 << 20  # bytes of complaints that are kept


class StartProcess(Struct, frozen=True, tag=True):
    """Start a process, which is called `process_id` from now on; answered with its pid."""

    request_id: int
    process_id: int
    spec: ProcessSpec
    has_control_pipe: bool


class PipeData(Struct, frozen=True, tag=True):
    """A value for a process's control pipe, either way; not answered."""

    process_id: int
    value: msgspec.Raw


class ClosePipe(Struct, frozen=True, tag=True):
    """Close a process's control pipe; not answered."""

    process_id: int


class SignalProcess(Struct, frozen=True, tag=True):
    """Send a signal to a process's group; not answered."""

    process_id: int
    signal: int


class SetProcessState(Struct, frozen=True, tag=True):
    """Have a process and all its descendants be "stopped", "running" or "gone"; answered with
    nothing once all are."""

    request_id: int
    process_id: int
    state: str


class ReapProcess(Struct, frozen=True, tag=True):
    """Kill a process if it is there, and forget it; answered with how it ended."""

    request_id: int
    process_id: int


class RunHostCommand(Struct, frozen=True, tag=True):
    """Run a short command; answered with (code, output, complaints)."""

    request_id: int
    command: tuple[str, ...]
    input: bytes
    timeout_s: float


class CallFunction(Struct, frozen=True, tag=True):
    """Call a function, "module:name"; answered with its result."""

    request_id: int
    function: str
    args: tuple[msgspec.Raw, ...]


class RegisterCleanup(Struct, frozen=True, tag=True):
    """Run this command at the end, however that comes; not answered."""

    command: tuple[str, ...]


class CloseAgent(Struct, frozen=True, tag=True):
    """End all that was started, undo all that was done; answered when that is so."""

    request_id: int


class AgentHeartbeat(Struct, frozen=True, tag=True):
    """I am here; not answered."""


class AgentHello(Struct, frozen=True, tag=True):
    """From the agent, first: of the connection the controller's address and the port of the SSH
    server, as this host sees them ("" and 0 if it cannot say)."""

    controller_address: str
    ssh_port: int


class AgentProcessExited(Struct, frozen=True, tag=True):
    """From the agent: a process has ended; it is still to be reaped."""

    process_id: int


class AgentResponse(Struct, frozen=True, tag=True):
    """From the agent: the result of a request."""

    request_id: int
    value: msgspec.Raw


class AgentErrorResponse(Struct, frozen=True, tag=True):
    """From the agent: a request failed. `timed_out` means that it timed out."""

    request_id: int
    error: ErrorInfo
    timed_out: bool = False


ToAgent = (
    StartProcess
    | PipeData
    | ClosePipe
    | SignalProcess
    | SetProcessState
    | ReapProcess
    | RunHostCommand
    | CallFunction
    | RegisterCleanup
    | CloseAgent
    | AgentHeartbeat
)
FromAgent = (
    AgentHello | PipeData | AgentProcessExited | AgentResponse | AgentErrorResponse | AgentHeartbeat
)


class AgentClient:
    """One agent. `told` is given what is no answer (Feed, Ended); `lost` is told, once, why the
    agent is out of reach, unless that is what was wanted."""

    def __init__(
        self, name: str, on_event: Callable[[Any], None], on_lost: Callable[[str], None]
    ) -> None:
        self._name = name
        self._on_event = on_event
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._pending: dict[int, asyncio.Future[Any]] = {}
        self._last_request_id = 0
        self._last_received_at = time.monotonic()
        self._heartbeat_task: asyncio.Task[None] | None = None
        self.lost_reason = ""  # why the agent is out of reach
        self.hello: asyncio.Future[AgentHello] = self._loop.create_future()
        self.channel = ControlChannel(FromAgent, self._on_message, lambda: None)

    def start_heartbeat(self) -> None:
        """Begin to beat, and to listen for beats."""
        self._heartbeat_task = self._loop.create_task(self._heartbeat_loop())

    def send(self, message: Any) -> None:
        """Send an order that has no answer."""
        self.channel.send(message)

    async def request(self, make_request: Callable[[int], Any]) -> Any:
        """The answer to a request, which is made from its number. Raises InfrastructureError where
        it is refused or the agent is gone, TimeoutError where time was up there."""
        if self.lost_reason:
            raise InfrastructureError(self.lost_reason, code=ErrorCode.AGENT_LOST, host=self._name)
        self._last_request_id += 1
        request_id = self._last_request_id
        response = self._pending[request_id] = self._loop.create_future()
        self.channel.send(make_request(request_id))
        try:
            return await response
        finally:
            del self._pending[request_id]

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """The result of a function there, which the agent imports by its name. Raises
        InfrastructureError."""
        name = f"{function.__module__}:{function.__qualname__}"
        encoded_args = tuple(msgspec.Raw(msgspec.msgpack.encode(arg)) for arg in args)
        result: T = await self.request(
            lambda request_id: CallFunction(request_id, name, encoded_args)
        )
        return result

    def mark_lost(self, reason: str) -> None:
        """Give up the agent: all requests that wait for it fail, and `lost` is told."""
        if self.lost_reason:
            return
        self.lost_reason = reason
        self.stop_heartbeat()
        for future in [self.hello, *self._pending.values()]:
            if not future.done():
                future.set_exception(
                    InfrastructureError(reason, code=ErrorCode.AGENT_LOST, host=self._name)
                )
        self.hello.exception()  # perhaps nobody waits for it any more
        self._on_lost(reason)

    def stop_heartbeat(self) -> None:
        """Stop beating."""
        if self._heartbeat_task is not None:
            self._heartbeat_task.cancel()

    async def _heartbeat_loop(self) -> None:
        while True:
            self.channel.send(AgentHeartbeat())
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            if time.monotonic() - self._last_received_at > HEARTBEAT_TIMEOUT_S:
                self.mark_lost(f"{self._name} has said nothing for {HEARTBEAT_TIMEOUT_S:.0f} s")

    def _on_message(self, message: Any) -> None:
        self._last_received_at = time.monotonic()
        if isinstance(message, AgentResponse):
            self._resolve(
                message.request_id,
                lambda future: future.set_result(msgspec.msgpack.decode(message.value)),
            )
        elif isinstance(message, AgentErrorResponse):
            self._resolve(
                message.request_id, lambda future: future.set_exception(self._to_exception(message))
            )
        elif isinstance(message, AgentHello):
            if not self.hello.done():
                self.hello.set_result(message)
        elif not isinstance(message, AgentHeartbeat):
            self._on_event(message)

    def _resolve(self, request_id: int, resolve: Callable[[asyncio.Future[Any]], None]) -> None:
        future = self._pending.get(request_id)
        if future is not None and not future.done():
            resolve(future)

    def _to_exception(self, response: AgentErrorResponse) -> Exception:
        error = response.error
        if "host" not in error.fields:
            error = error.with_context(self._name, host=self._name)
        if response.timed_out:
            return TimeoutError(str(error))
        if error.code == ErrorCode.INTERNAL_ERROR:  # Handlers of host failures must not catch it.
            return RuntimeError(str(error))
        return InfrastructureError.from_info(error)


class SshChannelTransport:
    """A line to a program on a remote host: an SSH channel in threads, a transport to asyncio.

    Bytes go both ways. What comes before `magic`, a login shell's greetings, is dropped. `received`
    and then, once, `ended` with what the program complained of, are called in the loop."""

    def __init__(
        self,
        channel: Any,
        magic: bytes,
        on_data: Callable[[bytes], None],
        on_close: Callable[[str], None],
    ) -> None:
        self._channel = channel
        self._magic = magic
        self._on_data = on_data
        self._on_close = on_close
        self._loop = asyncio.get_running_loop()
        self._outbox: SimpleQueue[bytes | None] = SimpleQueue()
        self._stderr = b""
        self._threads = [
            threading.Thread(target=target, daemon=True)
            for target in (self._read_stdout, self._write_stdin, self._read_stderr)
        ]
        for thread in self._threads:
            thread.start()

    def write(self, data: bytes) -> None:
        """Send these bytes."""
        self._outbox.put(data)

    def close(self) -> None:
        """End it; returns when its threads are over."""
        self._outbox.put(None)
        with suppress(Exception):
            self._channel.close()
        for thread in self._threads:
            thread.join(1)

    def _read_stdout(self) -> None:
        started, preamble = False, b""
        with suppress(Exception):  # whatever it is, the line has ended
            while data := self._channel.recv(READ_CHUNK_BYTES):
                if not started:
                    preamble += data
                    _, marker, data = preamble.partition(self._magic)
                    started = bool(marker)
                if started and data:
                    self._call_in_loop(self._on_data, data)
        self._threads[2].join(1)
        self._call_in_loop(self._on_close, self._stderr.decode(errors="replace").strip())

    def _read_stderr(self) -> None:
        with suppress(Exception):
            while data := self._channel.recv_stderr(READ_CHUNK_BYTES):
                self._stderr = (self._stderr + data)[-MAX_STDERR_BYTES:]

    def _write_stdin(self) -> None:
        with suppress(Exception):  # the reader will find out
            while (data := self._outbox.get()) is not None:
                self._channel.sendall(data)

    def _call_in_loop(self, callback: Callable[[Any], None], argument: Any) -> None:
        with suppress(RuntimeError):  # the loop is over
            self._loop.call_soon_threadsafe(callback, argument)
