"""Run one instance of the user's class in its own thread.

The user's code blocks, and a thread cannot be killed. After a timeout the thread is therefore
abandoned: whatever it still does through Weaklink raises `CallAbandoned`.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from contextlib import closing
from datetime import timedelta
from http.cookiejar import Cookie, CookieJar
from itertools import count
from queue import Queue
from random import Random
from typing import Any, NamedTuple

import httpx
from msgspec import Struct

from weaklink.apps.intercept.request_faults import REPEATABLE_REQUEST_HEADER
from weaklink.apps.services.workload.retries import RETRY_INTERVAL_S, should_retry
from weaklink.apps.services.workload.users.api import ApiMisuseError, User
from weaklink.apps.services.workload.users.assertions import (
    HOOKS,
    AssertionTrace,
    convert_pytest_failure,
)
from weaklink.apps.services.workload.users.http_tracking import (
    OUTSIDE_OPERATIONS,
    HttpExchange,
    RequestLog,
    WatchedResponse,
)
from weaklink.apps.services.workload.users.json_values import to_json_data
from weaklink.apps.services.workload.users.outcomes import describe_user_exception, is_failed_check
from weaklink.harness.base.captured_secrets import register_http_secrets
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.request_trace import trace_http_request, trace_http_response
from weaklink.harness.base.tls_contexts import get_client_context
from weaklink.harness.clients.http_session import AnyOriginPolicy
from weaklink.harness.clients.request_outcome import (
    SAFE_METHODS,
    HttpDeclarations,
    is_served_status,
)
from weaklink.harness.history.node_state import NodeId

# HTTP requests time out at the deadline. The thread has this much longer to return.
UNWIND_TIMEOUT_S = 0.5
STOP_TIMEOUT_S = 1.5


class CallAbandoned(BaseException):
    """Stops a call that has timed out. It is not an Exception, so retry loops do not catch it."""


class ServiceUrls(Struct, frozen=True):
    """Where a user finds the system.

    Attributes:
        home: The node that the user's HTTP client connects to.
        base_url: The base URL of that client.
        by_node: The URL of each node that has a port.
        services: The nodes of each service.
        detours: For the HTTP client: the host and port to connect to instead of each of these.
    """

    home: NodeId
    base_url: str
    by_node: Mapping[NodeId, str]
    services: Mapping[str, Sequence[NodeId]]
    detours: Mapping[tuple[str, int | None], tuple[str, int]] = {}

    def resolve(self, name: str | None) -> list[str]:
        """Return the URLs of a node or service. None means the service of `home`."""
        if name is None:
            name = next(name for name, nodes in self.services.items() if self.home in nodes)
        nodes = self.services.get(name, [name])
        if urls := [self.by_node[node] for node in nodes if node in self.by_node]:
            return urls
        known = [key for key, nodes in self.services.items() if self.by_node.keys() & set(nodes)]
        hint = suggest_spelling(str(name), [*known, *self.by_node])
        raise ApiMisuseError(f"there is no service or node {name!r} that has a port: {hint}")


class UserPopulation:
    """What all users of a run share.

    Attributes:
        user_class: The user's class.
        seed: The seed of the users' random generators.
        unique_numbers: The source of `User.unique`.
        uses_other_clients: Whether a user has asked for a URL. Operations may then send requests
            that Weaklink does not see.
    """

    def __init__(self, user_class: type[User], seed: int) -> None:
        self.user_class = user_class
        self.seed = seed
        self.unique_numbers = count(1)
        self.uses_other_clients = False


class Activity:
    """One call of the user's code: an operation, a hook or an evaluation of a property.

    Args:
        timeout_s: The time limit, in seconds.
        is_operation: Whether the call may record fields.
        retry_for_s: For how much of `timeout_s` requests are retried. The rest limits each attempt.
        declarations: What the responses to its requests mean.

    Attributes:
        status_checks: How many assertions held that only test the status of the call's own write.
        result_checks: How many other assertions held.
    """

    def __init__(
        self,
        timeout_s: float,
        *,
        is_operation: bool = False,
        retry_for_s: float = 0,
        declarations: HttpDeclarations = OUTSIDE_OPERATIONS,
    ) -> None:
        self._declarations = declarations
        self.retry_for_s = retry_for_s
        self.retry_deadline = time.monotonic() + retry_for_s
        self.timeout_s = timeout_s
        self.deadline = time.monotonic() + timeout_s
        self.status_checks = self.result_checks = 0
        self.requests = RequestLog()
        self.fields: Mapping[str, Any] = {}  # Replaced, never changed: other threads read it.
        self.is_abandoned = False
        self._is_operation = is_operation
        self._lock = threading.Lock()

    def record(self, fields: Mapping[str, Any]) -> None:
        """Add fields, unless the call is abandoned. A recorded value is always in the history."""
        if not self._is_operation:
            raise ApiMisuseError("only an operation can record fields")
        converted = to_json_data(fields)
        with self._lock:
            self.require_active()
            self.fields = {**self.fields, **converted}

    def begin_request(self, request: httpx.Request, login_paths: Collection[str]) -> HttpExchange:
        """Add a request that is about to be sent, unless the call is abandoned."""
        with self._lock:
            self.require_active()
            exchange = HttpExchange(request, login_paths, self._declarations)
            self.requests.exchanges.append(exchange)
        return exchange

    def count_assertion(self, trace: AssertionTrace) -> None:
        """Note an `assert` statement that held after the call may have got a response."""
        exchanges = self.requests.exchanges[:]
        if exchanges:
            exchanges[-1].is_asserted = True
        response = exchanges[-1].response if exchanges else None
        if (
            response
            and any(hop.request.method not in SAFE_METHODS for hop in (response, *response.history))
            and trace.is_about_status(response.status_code)
        ):
            self.status_checks += 1
        else:
            self.result_checks += 1

    def require_active(self) -> None:
        """Raise CallAbandoned if the call has timed out."""
        if self.is_abandoned:
            raise CallAbandoned

    def abandon(self) -> None:
        """Prevent the call from recording fields and from sending HTTP requests."""
        with self._lock:
            self.is_abandoned = True


class CallResult(NamedTuple):
    """How a call of the user's code ended.

    Attributes:
        value: What it returned.
        error: What it raised. A TimeoutError if it was abandoned.
        passed_assertions: The number of `assert` statements that held.
        failed_assertion: The statement that raised `error`, if it is instrumented.
    """

    value: Any = None
    error: BaseException | None = None
    passed_assertions: int = 0
    failed_assertion: AssertionTrace | None = None

    def describe_assertion(self) -> str:
        """Return the location, message and values of a failed assertion, or ""."""
        if self.error is None or not is_failed_check(self.error):
            return ""
        trace = self.failed_assertion
        parts = filter(None, (str(self.error)[:400], trace.describe() if trace else ""))
        return describe_user_exception(self.error, ": ".join(parts))


class _TrackingTransport(httpx.HTTPTransport):
    """Adds each request to the session's current activity, and limits it to the time left."""

    def __init__(self, session: UserSession, request_timeout_s: float) -> None:
        super().__init__(verify=get_client_context())
        self._session = session
        self._request_timeout_s = request_timeout_s
        self.is_streaming = False

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        activity = self._session.activity
        if not activity.retry_for_s:
            return self._send(activity, activity.begin_request(request, self._session.login_paths))
        request.headers[REPEATABLE_REQUEST_HEADER] = "true"
        request.read()  # A streamed body could be sent only once.
        while True:
            exchange = activity.begin_request(request, self._session.login_paths)
            try:
                response = self._send(activity, exchange)
                if not should_retry(
                    exchange.classify(), activity.retry_deadline - time.monotonic()
                ):
                    return response
                response.close()
            except httpx.TransportError:
                if not should_retry(
                    exchange.classify(), activity.retry_deadline - time.monotonic()
                ):
                    raise
            exchange.is_resent = True
            time.sleep(RETRY_INTERVAL_S)

    def _send(self, activity: Activity, exchange: HttpExchange) -> httpx.Response:
        request = exchange.request
        attempt_s = activity.timeout_s - activity.retry_for_s
        remaining_s = max(0.001, min(attempt_s, activity.deadline - time.monotonic()))
        timeouts = {
            phase: min(limit or self._request_timeout_s, remaining_s)
            for phase, limit in request.extensions.get("timeout", {}).items()
        }
        if self._session.ignores_request_timeouts:
            timeouts = dict.fromkeys(timeouts, remaining_s)
        trace_http_request(request)  # This may replace the request's stream.
        url = request.url
        if detour := self._session.urls.detours.get((url.host, url.port)):
            url = url.copy_with(host=detour[0], port=detour[1])
        sent = httpx.Request(
            request.method,
            url,
            headers=request.headers,
            stream=request.stream,
            extensions={**request.extensions, "timeout": timeouts},
        )
        started = time.monotonic()
        try:
            response = super().handle_request(sent)
            response.request = request
            if not self.is_streaming:
                with closing(response):
                    response.read()
                response.elapsed = timedelta(seconds=time.monotonic() - started)
        except Exception as error:
            exchange.error = error
            raise
        exchange.response = head = response
        if self.is_streaming:
            head = httpx.Response(response.status_code, headers=response.headers, request=request)
            head.read()
        register_http_secrets(head)
        trace_http_response(head)
        return response


class _AnyOriginJar(CookieJar):
    """Drops the `Domain` and `Secure` of cookies, because httpx ignores a jar's policy to send."""

    def set_cookie(self, cookie: Cookie) -> None:
        cookie.domain = ""
        cookie.secure = False
        super().set_cookie(cookie)

    def clear(
        self, domain: str | None = None, path: str | None = None, name: str | None = None
    ) -> None:
        super().clear(domain and "", path, name)


class _TrackingClient(httpx.Client):
    """The HTTP client of a user. Its transport reads each response, unless the user streams it."""

    def __init__(
        self, base_url: str, transport: _TrackingTransport, population: UserPopulation
    ) -> None:
        super().__init__(
            base_url=base_url,
            transport=transport,
            cookies=_AnyOriginJar(AnyOriginPolicy()),
            follow_redirects=True,
            timeout=None,
            trust_env=False,
        )
        self._tracker = transport
        self._population = population

    @property
    def base_url(self) -> httpx.URL:
        """The base URL. Code outside httpx that reads it may pass it to another client."""
        if sys._getframe(1).f_globals.get("__package__") != "httpx":
            self._population.uses_other_clients = True
        return super().base_url

    @base_url.setter
    def base_url(self, url: httpx.URL | str) -> None:
        vars(httpx.Client.__base__)["base_url"].fset(self, url)

    def send(
        self, request: httpx.Request, *, stream: bool = False, **options: Any
    ) -> httpx.Response:
        self._tracker.is_streaming = stream
        response = super().send(request, stream=stream, **options)
        if not is_served_status(response.status_code):
            WatchedResponse.watch(response)
        return response


class UserSession:
    """An instance of the user's class, with its thread and its HTTP client.

    Create it in the event loop's thread, whose network namespace the new thread inherits.

    Attributes:
        activity: The current or last call.
        user: The instance. It is not initialized until `start_user` is called.
        is_started: Whether `on_start` has succeeded.
        login_paths: The paths at which `on_start` logged in.
        ignores_request_timeouts: Whether the `timeout` that the user gives a request is ignored.
    """

    def __init__(
        self,
        population: UserPopulation,
        urls: ServiceUrls,
        number: int,
        request_timeout_s: float = float("inf"),
    ) -> None:
        self.urls = urls
        self._population = population
        self.activity = Activity(0)
        self.login_paths: Collection[str] = ()
        self.ignores_request_timeouts = False
        self.is_started = False
        self._is_initialized = False

        self.user = user = object.__new__(population.user_class)
        user._weaklink_session = self
        user.number = number
        user.random = Random()
        user.http = self._http = _TrackingClient(
            urls.base_url, _TrackingTransport(self, request_timeout_s), population
        )
        self._jobs: Queue[Callable[[], None] | None] = Queue()
        threading.Thread(target=self._serve, name=f"user-{number}", daemon=True).start()

    def seed_random(self, purpose: str) -> None:
        """Reseed the user's random generator from the run's seed and `purpose`."""
        self.user.random.seed(f"{self._population.seed}/{purpose}")

    def start_user(self) -> None:
        """Initialize the instance, and call `on_start`. Call this in the session's thread."""
        self._is_initialized = True
        type(self.user).__init__(self.user)
        self.user.on_start()
        self.login_paths = self.activity.requests.find_login_paths()

    def next_unique(self) -> int:
        """Return a number that no user has received yet."""
        return next(self._population.unique_numbers)

    def record(self, fields: Mapping[str, Any]) -> None:
        """Add fields to the current operation."""
        self.activity.record(fields)

    def accept(self, response: httpx.Response) -> None:
        """Treat a response to the current activity as a success."""
        self.activity.requests.accept(response)

    def reveal_urls(self, name: str | None, *, own_node: bool = False) -> list[str]:
        """Return the URLs of a node or service for the user's own client library."""
        self._population.uses_other_clients = True
        return self.urls.resolve(self.urls.home if own_node else name)

    async def call(self, activity: Activity, function: Callable[[], Any]) -> CallResult:
        """Call `function` in the thread. After a timeout, the caller must close the session."""
        future = self._submit(activity, function)
        try:
            await asyncio.wait([future], timeout=activity.timeout_s + UNWIND_TIMEOUT_S)
        finally:
            if not future.done():
                future.cancel()
                activity.abandon()
        if activity.is_abandoned:
            return CallResult(error=TimeoutError(f"no result after {activity.timeout_s:g} s"))
        return future.result()

    def close(self) -> asyncio.Future[CallResult]:
        """Call `on_stop` and end the thread, after any call that is still running.

        Returns:
            The result of `on_stop`. Cancel it unless it is awaited.
        """

        def stop_user() -> None:
            self.activity.deadline = time.monotonic() + STOP_TIMEOUT_S
            with closing(self._http):
                if self._is_initialized:
                    self.user.on_stop()

        future = self._submit(Activity(STOP_TIMEOUT_S), stop_user)
        self._jobs.put(None)
        return future

    def _submit(
        self, activity: Activity, function: Callable[[], Any]
    ) -> asyncio.Future[CallResult]:
        future: Future[CallResult] = Future()
        future.set_running_or_notify_cancel()

        def on_pass(trace: AssertionTrace) -> None:
            if activity.requests.exchanges or self._population.uses_other_clients:
                activity.count_assertion(trace)

        def run() -> None:
            self.activity = activity
            HOOKS.reset(on_pass)
            try:
                activity.require_active()
                result = CallResult(function(), None, HOOKS.passed)
            except BaseException as error:
                result = CallResult(None, convert_pytest_failure(error), HOOKS.passed, HOOKS.failed)
            future.set_result(result)

        self._jobs.put(run)
        return asyncio.wrap_future(future)

    def _serve(self) -> None:
        while job := self._jobs.get():
            job()
