"""Notice the exceptions of an adapter's background tasks.

asyncio reports such an exception only when the task is garbage collected, and not at all if the
task is cancelled first. A client that keeps its task, and cancels it in `close`, would hide it.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Generator, Iterator
from typing import Any

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.errors import describe_exception, is_internal_name
from weaklink.harness.drivers.live.programs.adapter_calls import is_in_library


class AdapterTaskMonitor:
    """Tracks the tasks that run the user's code, or the package of `adapter`, in an event loop."""

    def __init__(self, adapter: object) -> None:
        self._package = type(adapter).__module__.partition(".")[0]
        self._unnoticed: dict[object, Gap] = {}

    def create_task(
        self, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any
    ) -> asyncio.Task[Any]:
        """Create a task. This is the event loop's task factory."""
        frame = getattr(coroutine, "cr_frame", None)
        module = frame.f_globals.get("__name__", "") if frame else ""
        if frame and not is_internal_name(module):
            if module.partition(".")[0] == self._package or not is_in_library(frame):
                return _AdapterTask(self._unnoticed, coroutine, loop=loop, **options)
        return asyncio.Task(coroutine, loop=loop, **options)

    def find_gaps(self) -> Iterator[Gap]:
        """Yield a gap for the first exception that the adapter has not looked at, if any."""
        yield from list(self._unnoticed.values())[:1]


class _AdapterTask(asyncio.Task[Any]):
    """A task whose exception stays in `unnoticed` until its owner asks for the outcome.

    Asking after `cancel` does not count, because an owner that cleans up discards the answer.
    """

    def __init__(self, unnoticed: dict[object, Gap], coroutine: Any, **options: Any) -> None:
        self._unnoticed = unnoticed
        self._is_noticed = False
        self._is_abandoned = False
        super().__init__(coroutine, **options)
        self.add_done_callback(_AdapterTask._record_exception)

    def cancel(self, msg: Any = None) -> bool:
        self._is_abandoned = True
        return super().cancel(msg)

    def result(self) -> Any:
        self._notice()
        return super().result()

    def exception(self) -> BaseException | None:
        self._notice()
        return super().exception()

    def __await__(self) -> Generator[Any, None, Any]:
        self._notice()
        return super().__await__()

    def _notice(self) -> None:
        if not self._is_abandoned:
            self._is_noticed = True
            self._unnoticed.pop(self, None)

    def _record_exception(self) -> None:
        error = None if self.cancelled() else super().exception()
        if error is None or self._is_noticed or self._is_abandoned:
            return
        if isinstance(error, ConnectionError | TimeoutError | EOFError):  # Faults cause these.
            return
        self._unnoticed[self] = Gap(
            GapCode.ADAPTER_TASK_FAILED,
            f"a background task of the adapter raised {describe_exception(error).message}",
            "".join(traceback.format_exception(error))
            + "If this is expected, catch it in the task.",
        )
