"""Log a client in before its first request, and again when it has lost its session."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from weaklink.harness.client.http_session import HttpSession
from weaklink.harness.client.outcome import DefiniteFailureError, describe_failure
from weaklink.harness.contracts.op_templates import find_login_references
from weaklink.harness.contracts.requests import RequestKind, ServiceRequest

LOGIN_TIMEOUT_S = 10.0  # Of one attempt, unless operations have a longer timeout.


class SessionKeeper:
    """Provides the session of one client, or of the queries of all properties.

    An attempt to log in runs in its own task. It survives an operation that stops waiting for it,
    so a slow login does not start again from the beginning each time.

    Args:
        log_in: Performs the login step, and returns the new session. None if the plan has none.
        timeout_s: The timeout of an operation, in seconds.
    """

    def __init__(
        self, log_in: Callable[[], Awaitable[HttpSession]] | None = None, timeout_s: float = 0
    ) -> None:
        self._log_in, self._timeout_s = log_in, max(timeout_s, LOGIN_TIMEOUT_S)
        self._attempt: asyncio.Task[HttpSession | str] | None = None
        self._anonymous = HttpSession()

    @property
    def has_login(self) -> bool:
        """Whether a rejected session can be replaced."""
        return self._log_in is not None

    async def get_session(
        self, requests: Sequence[ServiceRequest], wait_s: float | None = None
    ) -> HttpSession:
        """Return the session in which to send `requests`, after logging in if they need that.

        Raises:
            DefiniteFailureError: If the login fails, or is not complete after `wait_s` seconds.
        """
        if self._log_in is None or not any(map(_needs_login, requests)):
            return self._anonymous
        attempt = self._attempt
        if attempt is None or (attempt.done() and not _is_usable(attempt.result())):
            attempt = self._attempt = asyncio.create_task(self._try_login(self._log_in))
        if not attempt.done():
            await asyncio.wait([attempt], timeout=wait_s)
        if not attempt.done():
            raise DefiniteFailureError("not-asked", "the login is still in progress")
        if isinstance(result := attempt.result(), str):
            raise DefiniteFailureError("unavailable", f"the login failed: {result}")
        return result

    async def _try_login(self, log_in: Callable[[], Awaitable[HttpSession]]) -> HttpSession | str:
        """Return the new session, or the reason why there is none."""
        try:
            async with asyncio.timeout(self._timeout_s):
                return await log_in()
        except TimeoutError:
            return f"no response within {self._timeout_s:g} s"
        except Exception as error:  # A client library can raise anything.
            return describe_failure(error)

    def close(self) -> None:
        """Abandon any attempt that is in progress, and forget the session."""
        if self._attempt:
            self._attempt.cancel()
        self._attempt, self._anonymous = None, HttpSession()


def _is_usable(result: HttpSession | str) -> bool:
    return isinstance(result, HttpSession) and not result.is_rejected


def _needs_login(request: ServiceRequest) -> bool:
    return request.kind is RequestKind.HTTP or bool(find_login_references(request))
