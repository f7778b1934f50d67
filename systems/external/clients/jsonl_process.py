"""Clients that are programs themselves, in any language: an operation is a line of JSON."""

from __future__ import annotations

import array
import asyncio
import contextlib
import fcntl
import json
import os
import termios
from typing import Any

import msgspec
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.external_system import ExternalClient, NodeAddress
from weaklink.harness.contracts.requests import Command
from weaklink.harness.drivers.live.hosts.child_env import start_command
from weaklink.harness.history.op import Op, ok
from weaklink.systems.external.clients.outcome import Refused, Unsure
from weaklink.systems.external.clients.template import READS, words_at, words_of
from weaklink.systems.external.placeholders import arguments

LONGEST = 1 << 26  # bytes of an answer
LOOK_EVERY = 0.02  # seconds between looks whether a program has begun
BEGIN_LIMIT = 120.0  # seconds: ten of them may start at once on a busy machine
MOST_SILENT = 2  # operations in a row in which nothing was heard of a program: then it is replaced


class ByLines:
    """A client in any language: a process for each client."""

    def __init__(self, command: Command, operations: list[str]) -> None:
        self.supports = frozenset(operations)
        self.reads = self.supports & READS
        self.command = command

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client whose program has begun to read what it is asked. Raises InfrastructureError."""
        client = LinesClient(self._words(place), place)
        try:
            await client.begin()
        except BaseException:
            await client.close()
            raise
        return client

    def _words(self, place: NodeAddress) -> list[str]:
        return arguments(self.command, words_at(place))


class LinesClient:
    """A client's process: a line of JSON in for each operation, one out. Where it ends, or says
    nothing any more, another one takes its place, and is begun at once."""

    def __init__(self, command: list[str], place: NodeAddress) -> None:
        self._command, self._place = command, place
        self._program: _Program | None = None
        self._beginning: asyncio.Task[_Program] | None = None
        self._count = self._silent = 0

    async def begin(self) -> None:
        """Returns once a program has begun."""
        if self._program is None:
            if self._beginning is None:
                self._beginning = asyncio.create_task(_begun(self._command))
            try:
                self._program = await asyncio.shield(self._beginning)
            finally:
                if self._beginning.done():
                    self._beginning = None

    async def invoke(self, op: Op) -> Op:
        """Hand over an operation."""
        try:
            await self.begin()
        except (InfrastructureError, OSError) as error:
            raise Refused("unavailable", error) from error
        program = self._program
        assert program is not None
        self._count += 1
        at = {"node": self._place.name, "address": self._place.at("client")}
        program.write({"id": self._count, **at, "f": op.f, **words_of(op)})
        self._silent += 1
        try:
            answer = await self._answer(program)
        except EOFError:
            await self._replace()
            raise
        except asyncio.CancelledError:
            if self._silent >= MOST_SILENT:
                await self._replace()
            raise
        if answer.type == "ok":
            return ok(op, answer.value, node=self._place.name)
        kind = Refused if answer.type == "fail" else Unsure
        raise kind(*_parts(answer.error or "unavailable"))

    async def _answer(self, program: _Program) -> _Line:
        """The answer to the last request; those to older ones, which nobody waits for, are passed
        over. Raises EOFError, and InfrastructureError for a line that is no answer."""
        while True:
            line = await program.read()
            self._silent = 0
            try:
                answer = msgspec.json.decode(line, type=_Line)
            except msgspec.MsgspecError as error:
                raise InfrastructureError(
                    f"the client printed {_shown(line)}: {error}", code=ErrorCode.INVALID_RESPONSE
                ) from None
            if answer.id > self._count or answer.type not in ("ok", "fail", "info"):
                raise InfrastructureError(
                    f"the client printed {_shown(line)}, which is no answer",
                    code=ErrorCode.INVALID_RESPONSE,
                )
            if answer.id == self._count:
                return answer

    async def _replace(self) -> None:
        program, self._program = self._program, None
        self._silent = 0
        self._beginning = asyncio.create_task(_begun(self._command))
        if program is not None:
            await program.end()

    async def close(self) -> None:
        """End it."""
        programs: list[object] = [self._program]
        if self._beginning is not None:
            self._beginning.cancel()
            programs += await asyncio.gather(self._beginning, return_exceptions=True)
        for program in programs:
            if isinstance(program, _Program):
                await program.end()


class _Program:
    """A process, and the pipe to its standard input."""

    def __init__(self, process: asyncio.subprocess.Process, stdin: asyncio.WriteTransport) -> None:
        self._process, self._stdin = process, stdin

    def write(self, request: dict[str, Any]) -> None:
        self._stdin.write(json.dumps(request).encode() + b"\n")

    async def read(self) -> bytes:
        """The next line. Raises EOFError once it has ended."""
        assert self._process.stdout is not None
        line = await self._process.stdout.readline()
        if not line:
            raise EOFError("the client's program ended")
        return line

    async def end(self) -> None:
        if not self._stdin.is_closing():
            self._stdin.abort()
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
        await self._process.wait()


async def _begun(command: list[str]) -> _Program:
    """A program that reads its standard input: the time that it takes to start is no operation's.
    It finds a space there, which does not matter before a line of JSON. Raises
    InfrastructureError."""
    theirs, ours = os.pipe()
    process = None
    try:
        os.write(ours, b" ")
        pipe = asyncio.subprocess.PIPE
        log_command("local", command)
        process = await start_command(command, stdin=theirs, stdout=pipe, limit=LONGEST)
        async with asyncio.timeout(BEGIN_LIMIT):
            while _unread(theirs):
                if process.returncode is not None:
                    what = f"ended with code {process.returncode} before it read anything"
                    raise InfrastructureError(
                        f"the client {command[0]} {what}",
                        code=ErrorCode.CLIENT_START_FAILED,
                        program=command[0],
                    )
                await asyncio.sleep(LOOK_EVERY)
        file, ours = os.fdopen(ours, "wb", 0), -1
        loop = asyncio.get_running_loop()
        stdin, _ = await loop.connect_write_pipe(asyncio.BaseProtocol, file)
        return _Program(process, stdin)
    except BaseException as error:
        if process is not None and process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        if isinstance(error, TimeoutError):
            what = f"the client {command[0]} did not read its standard input"
            raise InfrastructureError(
                f"{what} in {BEGIN_LIMIT:g} s",
                code=ErrorCode.CLIENT_START_FAILED,
                program=command[0],
            ) from None
        raise
    finally:
        os.close(theirs)
        if ours >= 0:
            os.close(ours)


def _unread(pipe: int) -> int:
    """How many bytes nobody has read yet."""
    count = array.array("i", [0])
    fcntl.ioctl(pipe, termios.FIONREAD, count)
    return count[0]


def _shown(line: bytes) -> str:
    return repr(shortened(line.decode(errors="replace").rstrip("\n"), 200))


def _parts(error: Any) -> list[Any]:
    """An error as the client told it: its code, and more."""
    return list(error) if isinstance(error, list) and error else [error]


class _Line(Struct):
    id: int
    type: str
    value: Any = None
    error: Any = None
