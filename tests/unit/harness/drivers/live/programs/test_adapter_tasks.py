"""An exception of an adapter's background task is a gap, unless the adapter has seen it."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop
from weaklink.harness.drivers.live.programs.adapter_tasks import AdapterTaskMonitor


@pytest.mark.parametrize(
    ("error", "treatment", "is_gap"),
    [
        (AssertionError, (), True),
        (AssertionError, ("cancel",), True),
        (KeyError, ("cancel", "await"), True),
        (KeyError, ("await", "cancel"), False),
        (KeyError, ("gather",), False),
        (ConnectionResetError, ("cancel",), False),
    ],
)
def test_only_unnoticed_exception_is_a_gap(
    error: type[Exception], treatment: tuple[str, ...], is_gap: bool
) -> None:
    async def watch_stream() -> None:
        raise error

    async def use_client() -> None:
        task = asyncio.create_task(watch_stream())
        await asyncio.wait([task])
        for step in treatment:
            if step == "cancel":
                task.cancel()
            elif step == "gather":
                await asyncio.gather(task, return_exceptions=True)
            else:
                with suppress(error):
                    await task

    monitor = AdapterTaskMonitor(object())
    with temporary_event_loop() as loop:
        loop.set_task_factory(monitor.create_task)
        loop.run_until_complete(use_client())
    gaps = list(monitor.find_gaps())
    assert [gap.code for gap in gaps] == ([GapCode.ADAPTER_TASK_FAILED] if is_gap else [])
    assert all("watch_stream" in gap.remedy for gap in gaps)
