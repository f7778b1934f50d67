"""Runtime support for the processes of a live run.

A child process serves its control pipe, exits when the pipe closes, and crashes on any unhandled
exception. This module also provides the controller's event loop and run directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, TypeVar

try:
    from uvloop import new_event_loop
except ImportError:  # The simulator supports only the standard asyncio loop.
    from asyncio import new_event_loop  # type: ignore[assignment]

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.interpreter import tune_interpreter
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel

T = TypeVar("T")

CANCEL_INTERVAL_S = 2.0  # How long a canceled task may clean up before it is canceled again.


def run_child_process(
    create_server: Callable[[], tuple[ControlChannel, Awaitable[None] | None]], control_fd: int
) -> None:
    """Run a child process's event loop until the control pipe closes or the process is killed.

    Args:
        create_server: Called inside the loop. Returns the process's control channel, and its main
            task or None.
        control_fd: The file descriptor of the control pipe.
    """
    tune_interpreter()
    loop = new_event_loop()
    loop.set_exception_handler(_on_loop_exception)
    with contextlib.suppress(KeyboardInterrupt):
        loop.run_until_complete(_serve_control_channel(create_server, control_fd))


async def _serve_control_channel(
    create_server: Callable[[], tuple[ControlChannel, Awaitable[None] | None]], control_fd: int
) -> None:
    """Serve the controller's requests in a child process, over the socket `control_fd`.

    `create_server` returns the channel that handles those requests, and the process's main task or
    None. Return when the main task ends. Without a main task, never return.
    """
    channel, main_task = create_server()
    loop = asyncio.get_running_loop()
    await loop.create_unix_connection(lambda: channel, sock=socket.socket(fileno=control_fd))
    await (main_task if main_task is not None else asyncio.Event().wait())


def exit_process() -> None:
    """Exit immediately, because the controller has closed the control pipe."""
    os._exit(0)


def exit_if_task_failed(task: asyncio.Task[None]) -> None:
    """Exit the process with an error if `task` raised an exception."""
    if not task.cancelled() and task.exception() is not None:
        exit_with_error("a task failed", task.exception())


def exit_with_error(message: str, error: BaseException | None) -> None:
    """Print a message and an exception to stderr, and exit immediately with status 1."""
    sys.stderr.write(f"{message}\n")
    if isinstance(error, InfrastructureError):
        sys.stderr.write(f"{error}\n")
    elif error is not None:
        traceback.print_exception(error, file=sys.stderr)
    sys.stderr.flush()
    os._exit(1)


def _on_loop_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    exit_with_error(context["message"], context.get("exception"))


@contextlib.contextmanager
def temporary_event_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """Yield a new event loop, then cancel its remaining tasks and close it."""
    loop: asyncio.AbstractEventLoop = new_event_loop()
    try:
        yield loop
    finally:
        loop.run_until_complete(_cancel_remaining_tasks())
        loop.close()


async def await_shielded(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion, deferring the caller's cancellation until it is done."""
    task = asyncio.ensure_future(coroutine)
    cancelled = False
    while not task.done():
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            cancelled = True
    result = task.result()
    if cancelled:
        raise asyncio.CancelledError
    return result


async def _cancel_remaining_tasks() -> None:
    """Cancel all other tasks, and give closed connections time to release their sockets.

    One cancellation may not suffice, because a client library's cleanup can block too.
    """
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    all_ended = asyncio.gather(*tasks, return_exceptions=True)
    while not all_ended.done():
        for task in tasks:
            task.cancel()
        await asyncio.wait([all_ended], timeout=CANCEL_INTERVAL_S)
    await asyncio.sleep(0.001)


@contextlib.contextmanager
def ensure_run_directory(directory: Path | None) -> Iterator[Path]:
    """Yield `directory`, creating it if necessary, or a temporary directory if it is None."""
    if directory is not None:
        directory.mkdir(parents=True, exist_ok=True)
        yield directory
        return
    # Imported here because nodes do not need it, and it is slow to import.
    from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory

    with ScratchDirectory() as path:
        yield path
