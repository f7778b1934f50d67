"""Clients that run as subprocesses, in any language, and exchange JSON lines with Weaklink."""

from __future__ import annotations

import array
import asyncio
import contextlib
import fcntl
import json
import os
import termios
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.log import log_command
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.request_rendering import (
    READ_OPERATIONS,
    node_placeholders,
    op_placeholders,
)
from weaklink.harness.clients.requests import CommandArgv
from weaklink.harness.drivers.live.processes.child_env import (
    StartedCommand,
    start_command,
    wrap_with_packages,
)
from weaklink.harness.history.op import Op, ok
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.client_errors import ErrorOutput
from weaklink.systems.programs.placeholders import render_argv

MAX_LINE_BYTES = 1 << 26  # The maximum size of a response.
STARTUP_POLL_INTERVAL_S = 0.02
STARTUP_TIMEOUT_S = 120.0  # Generous, because ten clients may start at once on a busy machine.
# A process is replaced after this many consecutive operations without any output.
MAX_UNANSWERED_OPS = 2


class JsonlClientFactory:
    """Creates clients that each run `command` in a separate process.

    `list_nodes` returns the addresses at which clients reach all nodes of the program.
    """

    def __init__(
        self,
        command: CommandArgv,
        operations: list[str],
        packages: Sequence[str],
        list_nodes: Callable[[], Iterable[NodeAddress]],
    ) -> None:
        self._list_nodes = list_nodes
        self._packages = packages
        self.supports = frozenset(operations)
        self.read_operations = self.supports & READ_OPERATIONS
        self.command = command

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Start a client process, and wait until it reads its standard input.

        Raises:
            InfrastructureError: If the process exits or times out first.
        """
        client = JsonlProcessClient(self._render_argv(node), node)
        try:
            await client.ensure_started()
        except BaseException:
            await client.close()
            raise
        return client

    def _render_argv(self, node: NodeAddress) -> list[str]:
        addresses = ",".join(other.endpoint("client") for other in self._list_nodes())
        command = render_argv(self.command, {**node_placeholders(node), "addresses": addresses})
        return wrap_with_packages(self._packages, command)


class JsonlProcessClient:
    """A client that writes each operation to a subprocess as a JSON line, and reads one back.

    A process that exits or stops responding is replaced immediately.
    """

    def __init__(self, command: list[str], node: NodeAddress) -> None:
        self._command = command
        self._node = node
        self._process: _ClientProcess | None = None
        self._start_task: asyncio.Task[_ClientProcess] | None = None
        self._last_request_id = self._unanswered_ops = 0

    async def ensure_started(self) -> None:
        """Start the process if necessary, and wait until it reads its standard input."""
        if self._process is None:
            if self._start_task is None:
                self._start_task = self._start_process()
            try:
                self._process = await asyncio.shield(self._start_task)
            finally:
                if self._start_task.done():
                    self._start_task = None

    def _start_process(self) -> asyncio.Task[_ClientProcess]:
        return asyncio.create_task(_start_client_process(self._command, self._node.name))

    async def invoke(self, op: Op) -> Op:
        """Send an operation to the process, and wait for its result."""
        try:
            await self.ensure_started()
        except (InfrastructureError, OSError) as error:
            raise DefiniteFailureError("unavailable", error) from error
        process = self._process
        assert process is not None
        self._last_request_id += 1
        target = {"node": self._node.name, "address": self._node.endpoint("client")}
        process.write_request(
            {"id": self._last_request_id, **target, "f": op.f, **op_placeholders(op)}
        )
        self._unanswered_ops += 1
        try:
            response = await self._read_response(process)
        except EOFError:
            await self._restart_process()
            raise
        except asyncio.CancelledError:
            if self._unanswered_ops >= MAX_UNANSWERED_OPS:
                await self._restart_process()
            raise
        if response.type == "ok":
            return ok(op, response.value, node=self._node.name)
        error_type = DefiniteFailureError if response.type == "fail" else IndeterminateError
        raise error_type(*_error_args(response.error or "unavailable"))

    async def _read_response(self, process: _ClientProcess) -> _JsonlResponse:
        """Read the response to the latest request, skipping late responses to earlier ones.

        Raises:
            EOFError: If the process has exited.
            InfrastructureError: If a line is not a valid response.
        """
        while True:
            line = await process.read_line()
            self._unanswered_ops = 0
            try:
                response = msgspec.json.decode(line, type=_JsonlResponse)
            except msgspec.MsgspecError as error:
                raise InfrastructureError(
                    f"the client printed {_format_line(line)}: {error}",
                    code=ErrorCode.INVALID_RESPONSE,
                ) from None
            if response.id > self._last_request_id or response.type not in ("ok", "fail", "info"):
                raise InfrastructureError(
                    f"the client printed {_format_line(line)}, which is not a valid response: "
                    "`id` must match a request, and `type` must be ok, fail or info",
                    code=ErrorCode.INVALID_RESPONSE,
                )
            if response.id == self._last_request_id:
                return response

    async def _restart_process(self) -> None:
        process = self._process
        self._process = None
        self._unanswered_ops = 0
        self._start_task = self._start_process()
        if process is not None:
            await process.kill()

    async def close(self) -> None:
        """Kill the process, even if it is still starting."""
        processes: list[object] = [self._process]
        if self._start_task is not None:
            self._start_task.cancel()
            processes += await asyncio.gather(self._start_task, return_exceptions=True)
        for process in processes:
            if isinstance(process, _ClientProcess):
                await process.kill()


class _ClientProcess:
    """A process, with the pipes to its standard input and from its standard error."""

    def __init__(
        self, process: StartedCommand, stdin: asyncio.WriteTransport, errors: ErrorOutput
    ) -> None:
        self._process = process
        self._stdin = stdin
        self._errors = errors

    def write_request(self, request: dict[str, Any]) -> None:
        trace_request(request)
        self._stdin.write(json.dumps(request).encode() + b"\n")

    async def read_line(self) -> bytes:
        """Read the next line of output. Raise EOFError if the process has exited."""
        assert self._process.stdout is not None
        line = await self._process.stdout.readline()
        if not line:
            last_lines = " | ".join(await self._errors.read_last_lines())
            raise EOFError(": ".join(filter(None, ("the client process exited", last_lines))))
        trace_response(line.decode(errors="replace").rstrip())
        return line

    async def kill(self) -> None:
        self._errors.close()
        if not self._stdin.is_closing():
            self._stdin.abort()
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
        await self._process.wait()


async def _start_client_process(command: list[str], node: str) -> _ClientProcess:
    """Start a client process, and wait until it reads its standard input.

    Waiting keeps the startup time out of the first operation's latency. To detect the first read,
    the pipe is preloaded with a space, which JSON parsers ignore.

    Raises:
        InfrastructureError: If the process exits or times out first.
    """
    read_fd, write_fd = os.pipe()
    process = None
    errors = None
    try:
        os.write(write_fd, b" ")
        pipe = asyncio.subprocess.PIPE
        log_command("local", command)
        process = await start_command(
            command, stdin=read_fd, stdout=pipe, stderr=pipe, limit=MAX_LINE_BYTES
        )
        assert process.stderr is not None
        errors = ErrorOutput(process.stderr, node)
        async with asyncio.timeout(STARTUP_TIMEOUT_S):
            while _count_unread_bytes(read_fd):
                if process.returncode is not None:
                    problem = (
                        f"exited with code {process.returncode} before reading its standard input"
                    )
                    lines = [f"the client {command[0]} {problem}", *await errors.read_last_lines()]
                    raise InfrastructureError(
                        "\n  ".join(lines),
                        code=ErrorCode.CLIENT_START_FAILED,
                        program=command[0],
                    )
                await asyncio.sleep(STARTUP_POLL_INTERVAL_S)

        file = os.fdopen(write_fd, "wb", 0)
        write_fd = -1
        loop = asyncio.get_running_loop()
        stdin, _ = await loop.connect_write_pipe(asyncio.BaseProtocol, file)
        return _ClientProcess(process, stdin, errors)
    except BaseException as error:
        if errors is not None:
            errors.close()
        if process is not None and process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        if isinstance(error, TimeoutError):
            problem = f"the client {command[0]} did not read its standard input"
            raise InfrastructureError(
                f"{problem} within {STARTUP_TIMEOUT_S:g} s",
                code=ErrorCode.CLIENT_START_FAILED,
                program=command[0],
            ) from None
        raise
    finally:
        os.close(read_fd)
        if write_fd >= 0:
            os.close(write_fd)


def _count_unread_bytes(fd: int) -> int:
    """Return the number of bytes that are waiting in a pipe."""
    count = array.array("i", [0])
    fcntl.ioctl(fd, termios.FIONREAD, count)
    return count[0]


def _format_line(line: bytes) -> str:
    return repr(truncate_middle(line.decode(errors="replace").rstrip("\n"), 200))


def _error_args(error: Any) -> list[Any]:
    return list(error) if isinstance(error, list) and error else [error]


class _JsonlResponse(Struct):
    id: int
    type: str
    value: Any = None
    error: Any = None
