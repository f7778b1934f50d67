"""The protocol between the controller and the agent on a remote host, and its client side.

All messages share one channel. Each request has an ID and gets exactly one AgentResponse or
AgentErrorResponse. Requests are handled concurrently. Messages on a process's control pipe are
forwarded without being decoded.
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
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel

T = TypeVar("T")

# The agent's first output. Anything before it comes from the login shell.
MAGIC = b"\nweaklink agent\n"
HEARTBEAT_INTERVAL_S = 1.0
HEARTBEAT_TIMEOUT_S = 15.0  # After this much silence, the peer is considered lost.
READ_CHUNK_BYTES = 64 << 10
MAX_STDERR_BYTES = 1 << 20


class StartProcess(Struct, frozen=True, tag=True):
    """A request to start a process. The response is its pid.

    Later messages refer to the process by `process_id`.
    """

    request_id: int
    process_id: int
    spec: ProcessSpec
    has_control_pipe: bool


class PipeData(Struct, frozen=True, tag=True):
    """A message to or from a process's control pipe. It has no response."""

    process_id: int
    value: msgspec.Raw


class ClosePipe(Struct, frozen=True, tag=True):
    """A command to close a process's control pipe. It has no response."""

    process_id: int


class SignalProcess(Struct, frozen=True, tag=True):
    """A command to signal a process's group. It has no response."""

    process_id: int
    signal: int


class SetProcessState(Struct, frozen=True, tag=True):
    """A request to put a process tree in the state STOPPED, RUNNING or KILLED.

    The response is empty, and is sent when every process has reached the state.
    """

    request_id: int
    process_id: int
    state: str


class FreezeProcess(Struct, frozen=True, tag=True):
    """A request to stop a process tree that is about to be killed. The response is empty."""

    request_id: int
    process_id: int


class ReapProcess(Struct, frozen=True, tag=True):
    """A request to kill a process if necessary and release it. The response is its exit code."""

    request_id: int
    process_id: int


class RunHostCommand(Struct, frozen=True, tag=True):
    """A request to run a short command. The response is `(exit_code, stdout, stderr)`."""

    request_id: int
    command: tuple[str, ...]
    input: bytes
    timeout_s: float


class AbortHostCommand(Struct, frozen=True, tag=True):
    """A command to kill the process of a `RunHostCommand`, whose response then has its output."""

    request_id: int


class CallFunction(Struct, frozen=True, tag=True):
    """A request to call a function, given as "module:name". The response is its return value."""

    request_id: int
    function: str
    args: tuple[msgspec.Raw, ...]


class RegisterCleanup(Struct, frozen=True, tag=True):
    """A command to register a cleanup; see `Host.register_cleanup`. It has no response."""

    command: tuple[str, ...]


class CloseAgent(Struct, frozen=True, tag=True):
    """A request to kill all processes and run all cleanups. The response confirms completion."""

    request_id: int


class AgentHeartbeat(Struct, frozen=True, tag=True):
    """A liveness message, sent periodically in both directions. It has no response."""


class AgentHello(Struct, frozen=True, tag=True):
    """The agent's first message, which describes the SSH connection as the remote host sees it.

    Attributes:
        controller_address: The controller's IP address, or "" if unknown.
        host_address: The host's own IPv4 address, behind any NAT, or "" if unknown.
        ssh_port: The SSH server's port, or 0 if unknown.
    """

    controller_address: str
    host_address: str
    ssh_port: int


class AgentProcessExited(Struct, frozen=True, tag=True):
    """A notification that a process has exited. The controller must still reap it."""

    process_id: int


class AgentResponse(Struct, frozen=True, tag=True):
    """The result of a successful request."""

    request_id: int
    value: msgspec.Raw


class AgentErrorResponse(Struct, frozen=True, tag=True):
    """The error of a failed request."""

    request_id: int
    error: ErrorInfo
    timed_out: bool = False


ToAgent = (
    StartProcess
    | PipeData
    | ClosePipe
    | SignalProcess
    | SetProcessState
    | FreezeProcess
    | ReapProcess
    | RunHostCommand
    | AbortHostCommand
    | CallFunction
    | RegisterCleanup
    | CloseAgent
    | AgentHeartbeat
)
FromAgent = (
    AgentHello | PipeData | AgentProcessExited | AgentResponse | AgentErrorResponse | AgentHeartbeat
)


class AgentClient:
    """The controller's connection to one agent.

    Args:
        name: The host's name in error messages.
        on_event: Called with each PipeData and AgentProcessExited message.
        on_lost: Called once, with the reason, when the connection is lost.
    """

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
        self.lost_reason = ""  # Empty until the connection is lost.
        self.hello: asyncio.Future[AgentHello] = self._loop.create_future()
        self.channel = ControlChannel(FromAgent, self._on_message, lambda: None)

    def start_heartbeat(self) -> None:
        """Start sending heartbeats and monitoring the agent's heartbeats."""
        self._heartbeat_task = self._loop.create_task(self._heartbeat_loop())

    def send(self, message: Any) -> None:
        """Send a message to the remote agent, without expecting a response."""
        self.channel.send(message)

    async def request(self, make_request: Callable[[int], Any]) -> Any:
        """Send a request and return the agent's response.

        Args:
            make_request: Builds the request from its ID.

        Raises:
            InfrastructureError: If the request fails or the connection is lost.
            TimeoutError: If the request timed out on the remote host.
        """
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
        """Call a module-level function on the remote host and return its result.

        Raises:
            InfrastructureError: If the call fails or the connection is lost.
        """
        name = f"{function.__module__}:{function.__qualname__}"
        encoded_args = tuple(msgspec.Raw(msgspec.msgpack.encode(arg)) for arg in args)
        result: T = await self.request(
            lambda request_id: CallFunction(request_id, name, encoded_args)
        )
        return result

    def mark_lost(self, reason: str) -> None:
        """Mark the connection as lost, fail all pending requests, and call `on_lost`."""
        if self.lost_reason:
            return
        self.lost_reason = reason
        self.stop_heartbeat()
        for future in [self.hello, *self._pending.values()]:
            if not future.done():
                future.set_exception(
                    InfrastructureError(reason, code=ErrorCode.AGENT_LOST, host=self._name)
                )
        self.hello.exception()  # Prevents asyncio's "never retrieved" warning.
        self._on_lost(reason)

    def stop_heartbeat(self) -> None:
        if self._heartbeat_task is not None:
            self._heartbeat_task.cancel()

    async def _heartbeat_loop(self) -> None:
        """Send heartbeats to the agent, and mark the connection as lost if it stays silent."""
        while True:
            self.channel.send(AgentHeartbeat())
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            if time.monotonic() - self._last_received_at > HEARTBEAT_TIMEOUT_S:
                self.mark_lost(f"{self._name} has not responded for {HEARTBEAT_TIMEOUT_S:.0f} s")

    def _on_message(self, message: Any) -> None:
        """Handle a message from the agent: a response, its greeting, a heartbeat or an event."""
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
        """Call `resolve` with the future of a request, if that request is still pending."""
        future = self._pending.get(request_id)
        if future is not None and not future.done():
            resolve(future)

    def _to_exception(self, response: AgentErrorResponse) -> Exception:
        """Convert an error response from the agent into the exception to raise locally."""
        error = response.error
        if "host" not in error.fields:
            error = error.with_context(self._name, host=self._name)
        if response.timed_out:
            return TimeoutError(str(error))
        if error.code == ErrorCode.INTERNAL_ERROR:  # Handlers of host failures must not catch it.
            return RuntimeError(str(error))
        return InfrastructureError.from_info(error)


class SshChannelTransport:
    """An adapter that uses threads to present a blocking SSH channel as an asyncio transport.

    Both callbacks run in the event loop.

    Args:
        channel: The Paramiko channel of the remote program.
        magic: Output up to and including this marker, such as a login banner, is discarded.
        on_data: Called with each chunk of the program's standard output.
        on_close: Called once, with the program's standard error, when the channel closes.
    """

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
        """Queue data for the remote program's standard input."""
        self._outbox.put(data)

    def close(self) -> None:
        """Close the channel, and wait up to a second for each I/O thread to finish."""
        self._outbox.put(None)
        with suppress(Exception):  # The channel may be closed already.
            self._channel.close()
        for thread in self._threads:
            thread.join(1)

    def _read_stdout(self) -> None:
        """Pass the remote program's output, after the start marker, to `on_data` until EOF.

        Then call `on_close`. This runs in a thread.
        """
        started = False
        preamble = b""
        with suppress(Exception):  # Any error means that the channel is closed.
            while data := self._channel.recv(READ_CHUNK_BYTES):
                if not started:
                    preamble += data
                    _, marker, data = preamble.partition(self._magic)
                    started = bool(marker)
                if started and data:
                    self._call_in_loop(self._on_data, data)
        _, _, stderr_reader = self._threads
        stderr_reader.join(timeout=1)
        self._call_in_loop(self._on_close, self._stderr.decode(errors="replace").strip())

    def _read_stderr(self) -> None:
        """Collect the last megabyte of the remote program's standard error. Runs in a thread."""
        with suppress(Exception):  # Standard error only adds detail to an error message.
            while data := self._channel.recv_stderr(READ_CHUNK_BYTES):
                self._stderr = (self._stderr + data)[-MAX_STDERR_BYTES:]

    def _write_stdin(self) -> None:
        """Send queued data to the remote program's stdin until closed. Runs in a thread."""
        with suppress(Exception):  # The reader thread reports the closed channel.
            while (data := self._outbox.get()) is not None:
                self._channel.sendall(data)

    def _call_in_loop(self, callback: Callable[[Any], None], argument: Any) -> None:
        """Schedule `callback(argument)` in the event loop from an I/O thread."""
        with suppress(RuntimeError):  # The event loop is closed.
            self._loop.call_soon_threadsafe(callback, argument)
