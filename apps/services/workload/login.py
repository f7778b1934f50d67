"""Log a client in before its first request, and again when it has lost its session."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from weaklink.apps.services.op_templates import (
    LOGIN_PREFIX,
    OperationTemplate,
    find_login_references,
)
from weaklink.apps.services.workload.sampler import OperationSampler
from weaklink.apps.services.workload.scripts import SCRIPT_TIMEOUT_S
from weaklink.apps.services.workload.service_request import (
    RequestSender,
    capture_values,
    make_sender,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.request_trace import trace_step
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.outcome import DefiniteFailureError, describe_failure
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.interfaces.node_address import NodeAddresses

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
        self._log_in = log_in
        self._timeout_s = max(timeout_s, LOGIN_TIMEOUT_S)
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
            raise DefiniteFailureError("not-sent", "the login is still in progress")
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
        self._attempt = None
        self._anonymous = HttpSession()


def _is_usable(result: HttpSession | str) -> bool:
    return isinstance(result, HttpSession) and not result.is_rejected


def _needs_login(request: ServiceRequest) -> bool:
    return request.kind is RequestKind.HTTP or bool(find_login_references(request))


async def log_in(
    sender: RequestSender, requests: Sequence[ServiceRequest], values: Mapping[str, Any]
) -> HttpSession:
    """Send the requests of the login step, close `sender`, and return the new session.

    `values` are the generated values of the requests. Every captured value is a secret.

    Raises:
        Exception: If a request or a capture fails.
    """
    session = HttpSession()
    trace_step("login")
    fields = await capture_values(sender, requests, values, session, are_secret=True)
    trace_step("logged in")
    session.complete_login({LOGIN_PREFIX + name: value for name, value in fields.items()}, requests)
    return session


class _GeneratedUser(NamedTuple):
    """The first session of a login with generated values, and the source of its later sessions."""

    session: HttpSession
    renewals: SessionKeeper


class LoginStep:
    """The login of a run. Its clients and queries share it, so that `{unique}` differs for each.

    Attributes:
        template: The routed requests, or None if the plan has no login.
    """

    def __init__(self, system: MultiServiceSystem, template: OperationTemplate | None) -> None:
        self._system = system
        self.template = template
        self._sampler = OperationSampler({}, Random(0))
        self._users: list[_GeneratedUser] = []

    def find_owner(self, session: HttpSession) -> int | None:
        """Return the number of the login that opened a session, if its user was generated."""
        return next((i for i, user in enumerate(self._users) if user.session is session), None)

    async def get_owner_session(
        self, owner: int, requests: Sequence[ServiceRequest], wait_s: float | None
    ) -> HttpSession:
        """Return a session of the login number `owner`, repeating that login if it has expired.

        Raises:
            DefiniteFailureError: If that fails, as it does if the login registers its user.
        """
        user = self._users[owner]
        if not user.session.is_rejected:
            return user.session
        try:
            return await user.renewals.get_session(requests, wait_s)
        except DefiniteFailureError as error:
            reason = f"the record's owner has lost its session, and {error.args[-1]}"
            raise DefiniteFailureError("not-sent", reason) from error

    def make_session_keeper(
        self, addresses: NodeAddresses, node_index: int = 0, script_rng: Random | None = None
    ) -> SessionKeeper:
        """Return the keeper of a new session at replica number `node_index`.

        The login of a script draws its values from `script_rng`, and does not time out.
        """
        template = self.template
        if template is None:
            return SessionKeeper()
        sampler = self._sampler
        timeout_s = self._system.client_settings.timeout / SECOND
        if script_rng:
            sampler = sampler.fork(script_rng)
            timeout_s = SCRIPT_TIMEOUT_S

        async def log_in_with(values: Mapping[str, Any]) -> HttpSession:
            sender = make_sender(self._system, addresses, node_index, timeout_s)
            return await log_in(sender, template.requests, values)

        async def open_session() -> HttpSession:
            values = sampler.generate_values(template)
            session = await log_in_with(values)
            if template.expressions and not script_rng:  # A script uses only its own records.
                renewals = SessionKeeper(lambda: log_in_with(values), timeout_s)
                self._users.append(_GeneratedUser(session, renewals))
            return session

        return SessionKeeper(open_session, timeout_s)
