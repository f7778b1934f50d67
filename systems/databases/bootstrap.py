"""Background tasks that form a cluster after its nodes have started."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.interfaces.external_system import format_client_error

_WAIT_TIMEOUT_S = 0.5  # How long one call of `poll_task` waits.


class BootstrapTasks:
    """Named background tasks, each of which runs until it has succeeded once."""

    def __init__(self) -> None:
        self._tasks: dict[str, asyncio.Task[None]] = {}

    async def poll_task(self, name: str, action: Callable[[], Awaitable[object]]) -> bool:
        """Start `action` as the task `name` if necessary, and return whether it has succeeded.

        Waits only briefly. The action continues in the background between calls with the same
        `name`.

        Raises:
            InfrastructureError: If the action failed. The next call starts it again.
        """

        async def run_action() -> None:
            await action()

        task = self._tasks.get(name) or asyncio.create_task(run_action())
        self._tasks[name] = task
        finished, _ = await asyncio.wait([task], timeout=_WAIT_TIMEOUT_S)
        if finished and (error := task.exception()):
            del self._tasks[name]
            if isinstance(error, InfrastructureError) and error.code == ErrorCode.SETUP_REJECTED:
                raise error.with_context(name)
            raise InfrastructureError(
                f"{name}: {format_client_error(error)}",
                code=ErrorCode.SETUP_REQUEST_FAILED,
                output=format_client_error(error),
            )
        return bool(finished)

    def forget(self, name: str) -> None:
        """Cancel the task `name` or discard its result, so that the next poll starts it again."""
        task = self._tasks.pop(name, None)
        if task is None:
            return
        if not task.done():
            task.cancel()
        elif not task.cancelled():
            task.exception()  # Otherwise asyncio reports that it was never retrieved.
