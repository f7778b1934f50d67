"""The agent: the remote end of a run, one process on each host for as long as the run lasts.

It does what the controller asks through its standard input, and answers through its standard
output. When that input ends, or nothing comes for a while, the controller is gone: the agent ends
everything that it started, undoes what it was told to undo, and goes; its reaper does so where the
agent itself is killed. Started by harness.drivers.live.hosts.ssh as
`python -P -m weaklink.harness.drivers.live.hosts.agent NAME FOLDER`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Coroutine
from importlib import import_module
from pathlib import Path
from typing import Any

import msgspec
import uvloop

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.drivers.live.control_channel import Channel
from weaklink.harness.drivers.live.hosts import agent_protocol, unshare
from weaklink.harness.drivers.live.hosts.host import Pipe
from weaklink.harness.drivers.live.hosts.local import LocalHost, LocalRunning, Reaper

LOG = "agent.log"


class Agent:
    """The processes on this host, and the controller's requests about them."""

    def __init__(self, name: str, folder: Path) -> None:
        self._folder = folder
        self._reaper = Reaper()
        # Whoever is killed may be in the middle of making a file.
        self._gone = ("sh", "-c", 'rm -rf "$0" || { sleep 1; rm -rf "$0"; }', str(folder))
        self._reaper.undo(self._gone)
        self._host = LocalHost(folder, self._reaper, name=name)
        self._processes: dict[int, LocalRunning] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._heard = time.monotonic()
        self._closed = False
        self.over = asyncio.Event()  # the controller is gone
        self.channel = Channel(agent_protocol.ToAgent, self._ordered, self.over.set)

    async def serve(self) -> None:
        """Answer until the controller is gone; then leave nothing."""
        self.channel.send(_hello())
        while not self.over.is_set():
            self.channel.send(agent_protocol.Beat())
            if time.monotonic() - self._heard > agent_protocol.SILENCE:
                _log(f"no word from the controller in {agent_protocol.SILENCE:.0f} s")
                break
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.over.wait(), agent_protocol.BEAT)
        await self.close()

    async def close(self) -> None:
        """End everything; nothing is left but this process when it returns."""
        if self._closed:
            return
        self._closed = True
        await self._host.close()
        shutil.rmtree(self._folder, ignore_errors=True)
        self._reaper.undone(self._gone)
        self._reaper.close()

    def _ordered(self, order: Any) -> None:
        self._heard = time.monotonic()
        if isinstance(order, agent_protocol.Feed | agent_protocol.Signal | agent_protocol.Hang):
            running = self._processes.get(order.process)
            if running is None:
                return
            if isinstance(order, agent_protocol.Feed):
                running.channel.send(order.value)
            elif isinstance(order, agent_protocol.Signal):
                running.signal(order.signal)
            else:
                running.channel.close()
        elif isinstance(order, agent_protocol.Undo):
            self._host.undo(order.command)
        elif not isinstance(order, agent_protocol.Beat):
            self._do(self._answer(order))

    def _do(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer(self, order: Any) -> None:
        """Carry out a request and say what came of it."""
        answer: agent_protocol.Answer | agent_protocol.Refused
        try:
            value = await self._carry_out(order)
            answer = agent_protocol.Answer(order.number, msgspec.Raw(msgspec.msgpack.encode(value)))
        except TimeoutError:
            info = ErrorInfo(ErrorCode.COMMAND_TIMEOUT, "time is up")
            answer = agent_protocol.Refused(order.number, info, is_late=True)
        except InfrastructureError as error:
            answer = agent_protocol.Refused(order.number, error.info)
        except OSError as error:
            info = ErrorInfo(ErrorCode.HOST_CALL_FAILED, str(error), {"errno": error.errno})
            answer = agent_protocol.Refused(order.number, info)
        except Exception as error:
            _log(traceback.format_exc())
            info = ErrorInfo(ErrorCode.INTERNAL_ERROR, f"the agent broke: {error!r}")
            answer = agent_protocol.Refused(order.number, info)
        self.channel.send(answer)

    async def _carry_out(self, order: Any) -> Any:
        match order:
            case agent_protocol.Begin():
                return await self._begin(order)
            case agent_protocol.Make():
                return await self._processes[order.process].make(order.state)
            case agent_protocol.Reap():
                return await self._processes.pop(order.process).reap()
            case agent_protocol.Run():
                result = await self._host.run(order.command, input=order.input, limit=order.limit)
                return result.code, result.out, result.err
            case agent_protocol.Call():
                module, _, name = order.function.partition(":")
                args = [msgspec.msgpack.decode(arg) for arg in order.args]
                return await self._host.call(getattr(import_module(module), name), *args)
            case agent_protocol.Close():
                await self.close()
        return None

    async def _begin(self, order: agent_protocol.Begin) -> int:
        if self._closed:
            raise InfrastructureError("the run is over", code=ErrorCode.RUN_CLOSED)
        number = order.process
        pipe = Pipe(
            msgspec.Raw, lambda value: self.channel.send(agent_protocol.Feed(number, value))
        )
        running = await self._host.start(order.task, pipe if order.is_controlled else None)
        self._processes[number] = running
        self._do(self._watch(number, running))
        return running.pid

    async def _watch(self, number: int, running: LocalRunning) -> None:
        await running.ended.wait()
        self.channel.send(agent_protocol.Ended(number))


class _Input(asyncio.Protocol):
    """Standard input: hands its data, and its end, to the channel."""

    def __init__(self, channel: Channel) -> None:
        self.data_received = channel.data_received  # type: ignore[method-assign]
        self._channel = channel

    def connection_lost(self, exc: Exception | None) -> None:
        self._channel.connection_lost(exc)


def _hello() -> agent_protocol.Hello:
    words = os.environ.get("SSH_CONNECTION", "").split()
    controller, port = (words[0], int(words[3])) if len(words) == 4 else ("", 0)
    return agent_protocol.Hello(controller, port)


def _log(text: str) -> None:
    sys.stderr.write(f"{text}\n")
    sys.stderr.flush()


async def _main(name: str, folder: Path, output: int) -> None:
    agent = Agent(name, folder)
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.add_signal_handler(number, agent.over.set)
    os.write(output, agent_protocol.MAGIC)
    transport, _ = await loop.connect_write_pipe(asyncio.Protocol, os.fdopen(output, "wb", 0))
    agent.channel.connection_made(transport)
    await loop.connect_read_pipe(lambda: _Input(agent.channel), os.fdopen(0, "rb", 0))
    await agent.serve()


def main() -> None:
    """Serve until the controller is gone."""
    os.environ.pop("PYTHONPATH", None)  # it names our modules, which are not for a plan's commands
    folder = Path(sys.argv[2])
    folder.mkdir(mode=0o700)
    unshare.isolate_ipc(folder)
    output, complaints = os.dup(1), os.dup(2)
    log = os.open(folder / LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log, 1)  # whatever is printed must not get into the answers
    os.dup2(log, 2)
    try:
        uvloop.new_event_loop().run_until_complete(_main(sys.argv[1], folder, output))
    except BaseException:
        os.write(complaints, traceback.format_exc().encode())
        shutil.rmtree(folder, ignore_errors=True)
        os._exit(1)
    os._exit(0)


if __name__ == "__main__":
    main()
