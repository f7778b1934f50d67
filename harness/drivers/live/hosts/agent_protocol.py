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
from weaklink.harness.drivers.live.control_channel import Channel
from weaklink.harness.drivers.live.hosts.host import Task

T = TypeVar("T")

MAGIC = b"\nweaklink agent\n"  # the agent's first word: what a login shell says before is no matter
BEAT = 1.0  # seconds between two beats of either side
SILENCE = 15.0  # seconds without a word after which the other side is taken to be gone
PIECE = 64 << 10  # bytes that are read at a time
ALL = 1 << 20  # bytes of complaints that are kept


class Begin(Struct, frozen=True, tag=True):
    """Start a process, which is called `process` from now on; answered with its pid."""

    number: int
    process: int
    task: Task
    is_controlled: bool


class Feed(Struct, frozen=True, tag=True):
    """A value for a process's control pipe, either way; not answered."""

    process: int
    value: msgspec.Raw


class Hang(Struct, frozen=True, tag=True):
    """Close a process's control pipe; not answered."""

    process: int


class Signal(Struct, frozen=True, tag=True):
    """Send a signal to a process's group; not answered."""

    process: int
    signal: int


class Make(Struct, frozen=True, tag=True):
    """Have a process and all its descendants be "stopped", "running" or "gone"; answered with
    nothing once all are."""

    number: int
    process: int
    state: str


class Reap(Struct, frozen=True, tag=True):
    """Kill a process if it is there, and forget it; answered with how it ended."""

    number: int
    process: int


class Run(Struct, frozen=True, tag=True):
    """Run a short command; answered with (code, output, complaints)."""

    number: int
    command: tuple[str, ...]
    input: bytes
    limit: float


class Call(Struct, frozen=True, tag=True):
    """Call a function, "module:name"; answered with its result."""

    number: int
    function: str
    args: tuple[msgspec.Raw, ...]


class Undo(Struct, frozen=True, tag=True):
    """Run this command at the end, however that comes; not answered."""

    command: tuple[str, ...]


class Close(Struct, frozen=True, tag=True):
    """End all that was started, undo all that was done; answered when that is so."""

    number: int


class Beat(Struct, frozen=True, tag=True):
    """I am here; not answered."""


class Hello(Struct, frozen=True, tag=True):
    """From the agent, first: of the connection the controller's address and the port of the SSH
    server, as this host sees them ("" and 0 if it cannot say)."""

    controller: str
    port: int


class Ended(Struct, frozen=True, tag=True):
    """From the agent: a process has ended; it is still to be reaped."""

    process: int


class Answer(Struct, frozen=True, tag=True):
    """From the agent: the result of a request."""

    number: int
    value: msgspec.Raw


class Refused(Struct, frozen=True, tag=True):
    """From the agent: a request failed. `is_late` means that it timed out."""

    number: int
    error: ErrorInfo
    is_late: bool = False


ToAgent = Begin | Feed | Hang | Signal | Make | Reap | Run | Call | Undo | Close | Beat
FromAgent = Hello | Feed | Ended | Answer | Refused | Beat


class AgentClient:
    """One agent. `told` is given what is no answer (Feed, Ended); `lost` is told, once, why the
    agent is out of reach, unless that is what was wanted."""

    def __init__(self, name: str, told: Callable[[Any], None], lost: Callable[[str], None]) -> None:
        self._name = name
        self._received = told
        self._lost = lost
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._count = 0
        self._heard = time.monotonic()
        self._beating: asyncio.Task[None] | None = None
        self.gone = ""  # why the agent is out of reach
        self.hello: asyncio.Future[Hello] = self._loop.create_future()
        self.channel = Channel(FromAgent, self._heard_of, lambda: None)

    def begin(self) -> None:
        """Begin to beat, and to listen for beats."""
        self._beating = self._loop.create_task(self._beat())

    def tell(self, order: Any) -> None:
        """Send an order that has no answer."""
        self.channel.send(order)

    async def ask(self, make: Callable[[int], Any]) -> Any:
        """The answer to a request, which is made from its number. Raises InfrastructureError where
        it is refused or the agent is gone, TimeoutError where time was up there."""
        if self.gone:
            raise InfrastructureError(self.gone, code=ErrorCode.AGENT_LOST, host=self._name)
        self._count += 1
        number = self._count
        answer = self._waiting[number] = self._loop.create_future()
        self.channel.send(make(number))
        try:
            return await answer
        finally:
            del self._waiting[number]

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """The result of a function there, which the agent imports by its name. Raises
        InfrastructureError."""
        name = f"{function.__module__}:{function.__qualname__}"
        packed = tuple(msgspec.Raw(msgspec.msgpack.encode(arg)) for arg in args)
        result: T = await self.ask(lambda n: Call(n, name, packed))
        return result

    def lose(self, why: str) -> None:
        """Give up the agent: all requests that wait for it fail, and `lost` is told."""
        if self.gone:
            return
        self.gone = why
        self.end()
        for waiting in [self.hello, *self._waiting.values()]:
            if not waiting.done():
                waiting.set_exception(
                    InfrastructureError(why, code=ErrorCode.AGENT_LOST, host=self._name)
                )
        self.hello.exception()  # perhaps nobody waits for it any more
        self._lost(why)

    def end(self) -> None:
        """Stop beating."""
        if self._beating is not None:
            self._beating.cancel()

    async def _beat(self) -> None:
        while True:
            self.channel.send(Beat())
            await asyncio.sleep(BEAT)
            if time.monotonic() - self._heard > SILENCE:
                self.lose(f"{self._name} has said nothing for {SILENCE:.0f} s")

    def _heard_of(self, message: Any) -> None:
        self._heard = time.monotonic()
        if isinstance(message, Answer):
            self._settle(
                message.number, lambda w: w.set_result(msgspec.msgpack.decode(message.value))
            )
        elif isinstance(message, Refused):
            self._settle(message.number, lambda w: w.set_exception(self._error(message)))
        elif isinstance(message, Hello):
            if not self.hello.done():
                self.hello.set_result(message)
        elif not isinstance(message, Beat):
            self._received(message)

    def _settle(self, number: int, how: Callable[[asyncio.Future[Any]], None]) -> None:
        waiting = self._waiting.get(number)
        if waiting is not None and not waiting.done():
            how(waiting)

    def _error(self, refused: Refused) -> Exception:
        error = refused.error
        if "host" not in error.fields:
            error = error.with_context(self._name, host=self._name)
        if refused.is_late:
            return TimeoutError(str(error))
        if error.code == ErrorCode.INTERNAL_ERROR:  # Handlers of host failures must not catch it.
            return RuntimeError(str(error))
        return InfrastructureError.from_info(error)


class Line:
    """A line to a program on a remote host: an SSH channel in threads, a transport to asyncio.

    Bytes go both ways. What comes before `magic`, a login shell's greetings, is dropped. `received`
    and then, once, `ended` with what the program complained of, are called in the loop."""

    def __init__(
        self,
        channel: Any,
        magic: bytes,
        received: Callable[[bytes], None],
        ended: Callable[[str], None],
    ) -> None:
        self._channel = channel
        self._magic = magic
        self._received = received
        self._ended = ended
        self._loop = asyncio.get_running_loop()
        self._out: SimpleQueue[bytes | None] = SimpleQueue()
        self._complaints = b""
        self._threads = [
            threading.Thread(target=work, daemon=True)
            for work in (self._read, self._write, self._listen)
        ]
        for thread in self._threads:
            thread.start()

    def write(self, data: bytes) -> None:
        """Send these bytes."""
        self._out.put(data)

    def close(self) -> None:
        """End it; returns when its threads are over."""
        self._out.put(None)
        with suppress(Exception):
            self._channel.close()
        for thread in self._threads:
            thread.join(1)

    def _read(self) -> None:
        begun, before = False, b""
        with suppress(Exception):  # whatever it is, the line has ended
            while data := self._channel.recv(PIECE):
                if not begun:
                    before += data
                    _, begun_by, data = before.partition(self._magic)
                    begun = bool(begun_by)
                if begun and data:
                    self._tell(self._received, data)
        self._threads[2].join(1)
        self._tell(self._ended, self._complaints.decode(errors="replace").strip())

    def _listen(self) -> None:
        with suppress(Exception):
            while data := self._channel.recv_stderr(PIECE):
                self._complaints = (self._complaints + data)[-ALL:]

    def _write(self) -> None:
        with suppress(Exception):  # the reader will find out
            while (data := self._out.get()) is not None:
                self._channel.sendall(data)

    def _tell(self, whom: Callable[[Any], None], what: Any) -> None:
        with suppress(RuntimeError):  # the loop is over
            self._loop.call_soon_threadsafe(whom, what)
