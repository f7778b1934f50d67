"""What every process of a run does alike: serve the control pipe, end with it, fail loudly;
and the event loop and folder of a run."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

try:
    from uvloop import new_event_loop
except ImportError:  # in a simulated world, where asyncio itself has to do
    from asyncio import new_event_loop  # type: ignore[assignment]

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.control_channel import Channel


def run(serve: Callable[[], tuple[Channel, Awaitable[None] | None]], fd: int) -> None:
    """Run until killed or until the control pipe `fd` closes. `serve`, called inside the loop,
    gives this end's channel, and what to do besides answering it."""
    gc.set_threshold(20_000, 20, 20)
    loop = new_event_loop()
    loop.set_exception_handler(_broken)
    with contextlib.suppress(KeyboardInterrupt):
        loop.run_until_complete(_serve(serve, fd))


async def _serve(serve: Callable[[], tuple[Channel, Awaitable[None] | None]], fd: int) -> None:
    channel, work = serve()
    loop = asyncio.get_running_loop()
    await loop.create_unix_connection(lambda: channel, sock=socket.socket(fileno=fd))
    await (work if work is not None else asyncio.Event().wait())


def leave() -> None:
    """The controller is gone, or has let this process go."""
    os._exit(0)


def finished(task: asyncio.Task[None]) -> None:
    """Ends the process where a task of it has failed."""
    if not task.cancelled() and task.exception() is not None:
        fail("a task has failed", task.exception())


def fail(what: str, error: BaseException | None) -> None:
    """A core or this process has a bug: say so and end, rather than limp on."""
    sys.stderr.write(f"{what}\n")
    if isinstance(error, InfrastructureError):
        sys.stderr.write(f"{error}\n")
    elif error is not None:
        traceback.print_exception(error, file=sys.stderr)
    sys.stderr.flush()
    os._exit(1)


def _broken(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    fail(context["message"], context.get("exception"))


@contextlib.contextmanager
def fresh_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """An event loop that is closed afterwards, with what tasks and connections are left in it."""
    loop: asyncio.AbstractEventLoop = new_event_loop()
    try:
        yield loop
    finally:
        loop.run_until_complete(_settle())
        loop.close()


async def to_its_end(work: Coroutine[Any, Any, None]) -> None:
    """Wait for this work to end, even when the caller is cancelled meanwhile."""
    task = asyncio.ensure_future(work)
    cancelled = False
    while not task.done():
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            cancelled = True
    task.result()
    if cancelled:
        raise asyncio.CancelledError


async def _settle() -> None:
    """End what tasks are left, and let closed connections go."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    await asyncio.sleep(0.001)


@contextlib.contextmanager
def run_folder(folder: Path | None) -> Iterator[Path]:
    """The run's folder, or one that is gone afterwards."""
    if folder is not None:
        folder.mkdir(parents=True, exist_ok=True)
        yield folder
        return
    # Imported here because nodes do not need it, and it is slow to import.
    from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory

    with ScratchDirectory() as path:
        yield path
