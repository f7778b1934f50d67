"""Only a library's lost connection may end a background task without ending the run."""

from __future__ import annotations

import asyncio
import gc
import socket
from collections.abc import Callable, Coroutine
from types import FunctionType, SimpleNamespace
from typing import Any

import pytest
import uvloop

from weaklink.harness.drivers.live.programs.adapter_calls import find_fatal_error


async def write_after_close() -> None:
    near, far = socket.socketpair()
    with far:
        _, writer = await asyncio.open_connection(sock=near)
        writer.close()
        await writer.wait_closed()
        writer.write(b"late")


async def lose_connection() -> None:
    raise ConnectionResetError


async def have_bug() -> None:
    raise RuntimeError("dictionary changed size during iteration")


@pytest.mark.parametrize(
    ("function", "module", "is_ignored"),
    [
        (write_after_close, "library", True),
        (lose_connection, "library", True),
        (have_bug, "library", False),
        (lose_connection, "adapter", False),
        (write_after_close, "weaklink.harness", False),
        (lose_connection, "weaklink.harness", False),
    ],
)
def test_unhandled_error_of_a_task(
    function: Callable[[], Coroutine[Any, Any, None]],
    module: str,
    is_ignored: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    contexts = []
    warnings: list[str] = []
    monkeypatch.setattr(f"{find_fatal_error.__module__}.log_warning", warnings.append)
    path = "/project/adapter.py" if module == "adapter" else f"/site-packages/{module}.py"
    relocated = FunctionType(function.__code__, {**globals(), "__name__": module, "__file__": path})

    async def abandon_task() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda loop, context: contexts.append(context))
        await asyncio.wait([asyncio.create_task(relocated())])

    uvloop.run(abandon_task())
    if not contexts:  # A task reports its error when it is destroyed.
        gc.collect()
    assert [find_fatal_error(context) is None for context in contexts] == [is_ignored]
    assert len(warnings) == int(is_ignored)


@pytest.mark.parametrize(
    ("path", "is_ignored"),
    [("/site-packages/nats/a.py", True), ("/site-packages/weaklink/a.py", False), ("/a.py", False)],
)
def test_only_a_library_may_abandon_a_task(path: str, is_ignored: bool) -> None:
    coroutine = SimpleNamespace(cr_code=have_bug.__code__.replace(co_filename=path))
    task = SimpleNamespace(get_coro=lambda: coroutine)
    assert (find_fatal_error({"message": "destroyed", "task": task}) is None) == is_ignored


@pytest.mark.parametrize(
    ("problem", "is_ignored"),
    [
        ("unable to perform operation on <TCPTransport>; the handler is closed", True),
        ("bug", False),
    ],
)
def test_tls_may_write_to_a_lost_connection(problem: str, is_ignored: bool) -> None:
    context = {
        "message": "Fatal error on SSL protocol",
        "exception": RuntimeError(problem),
        "transport": object(),
    }
    assert (find_fatal_error(context) is None) == is_ignored
